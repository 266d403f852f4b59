"""The fast path on the nodes of a cluster without services."""

import contextlib
import socket
import time
from dataclasses import replace

from tests.kernel.cluster import cluster
from weave_router.features.fast_path.core import rules
from weave_router.features.fast_path.kernel.holder import HeldPrograms
from weave_router.features.fast_path.kernel.layout import LEASE_NS
from weave_router.testing.features import SHARES

EXITS = frozenset({"vxlan-6784", "eth0"})


@contextlib.contextmanager
def with_programs(size, programs, **options):
    """A cluster whose nodes have a `datapath`, which each change of their kernel invalidates."""
    with cluster(size, **options) as made, contextlib.ExitStack() as stack:
        for node in made.nodes:
            node.datapath = node.netns.call(lambda n=node: HeldPrograms(programs, n.kernel.nft))
            stack.callback(node.datapath.close)
            node.kernel.when_changed(node.datapath.invalidate)
        yield made


def prepare_node(node):
    """Gives a node the rules and settings for the programs."""
    node.inputs = replace(node.inputs, shares=(*SHARES, rules.share(EXITS)))
    node.options(uplinks=("eth0",))


def begin_slowly(connections):
    """conntrack follows them beyond their admission, and so knows an acknowledgement that gets
    old. Each is a pair of sockets."""
    for times in (40, 1, 200):
        for near, far in connections * times:
            near.sendall(b"?")
            far.sendall(far.recv(1))
            near.recv(1)
        time.sleep(3 * LEASE_NS / 1e9)


def acknowledge_two_at_once(near, far):
    """After a lease, the first byte takes the normal path, and one answer acknowledges both."""
    far.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
    for _ in range(2):
        near.sendall(b"?")
    for _ in range(2):
        far.recv(1)
    far.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
