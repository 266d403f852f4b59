"""The pause of a TCP path at a restart: `make bench-encryption ROWS=restart`.

Two nodes run all services on this kernel, and a firewall blocks all UDP between them. The nodes
restart in turn. sleeve keeps running, as it does when an agent restarts.
"""

from __future__ import annotations

import statistics
import sys
import time

from bench.figures import Row, command_line, exit_status, markdown
from tests.lab.encryption.only_tcp import only_tcp, wait_for_tcp
from weave_lab import Lab, Node
from weave_lab.services import ALL
from weave_lab.traffic import flowing

_INTERVAL_S = 0.02
# What restarts, and how many seconds pass between its end and its start.
_CASES = {
    "gossip restarts": ("gossip", 0),
    "all services restart": (ALL, 0),
    "all services start again after 20 s": (ALL, 20),
}


def main() -> int:
    """Prints the table. Returns the exit status."""
    parser = command_line("bench.tcp_path_restart", __doc__)
    parser.add_argument("--rounds", type=int, default=2, help="restarts of each node (default 2)")
    options = parser.parse_args()
    rows = []
    with only_tcp("b-restart") as lab:
        for case, (services, down_s) in _CASES.items():
            nodes = [*lab.nodes()] * options.rounds
            pauses, downtimes = zip(
                *(_restart(lab, n, services, down_s) for n in nodes), strict=True
            )
            pause_s = statistics.median(pauses)
            ours = f"{pause_s:.1f} s ({min(pauses):.1f} to {max(pauses):.1f})"
            downtime = f"down for {statistics.median(downtimes):.1f} s"
            rows.append(Row(f"echoes lost when {case}", ours, downtime, pause_s, unit=" s"))
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


def _restart(lab: Lab, node: Node, services: str, down_s: float) -> tuple[float, float]:
    """For how long echoes were lost, and the time from SIGTERM until the services answer again."""
    here, there = (each.pod("a") for each in lab.nodes())
    with flowing([(here, there)], _INTERVAL_S) as stop:
        began = time.monotonic()
        node.stop(services)
        time.sleep(down_s)
        node.start(services)
        downtime_s = time.monotonic() - began
        wait_for_tcp(lab)
        flow_s = time.monotonic() - began
        (count,) = stop()
    # The sender is a little slower than its interval.
    return flow_s * count.lost / count.sent, downtime_s


if __name__ == "__main__":
    sys.exit(main())
