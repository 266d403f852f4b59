"""The process that copies datagrams for gossip. Its standard input is a socket of gossip.

It is a process of its own, because the mesh must not wait while pods send a lot. It imports little,
so that it stays small.
"""

from __future__ import annotations

import os
import resource
import signal
import socket

from weave_gossip.network.tcp_path.forwarder import Forwarder


def main() -> None:
    """Runs until gossip needs the process no more."""
    # gossip decides when the paths end.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    # Each path needs three sockets.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with socket.socket(fileno=os.dup(0)) as orders:
        Forwarder(orders).run()


if __name__ == "__main__":
    main()
