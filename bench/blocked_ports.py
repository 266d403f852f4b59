"""The way around blocked ports, and back: `make bench-encryption ROWS=ports`.

Three nodes run all services on this kernel. A firewall blocks UDP 6784 to 6786 between n1 and n2.
The path between n1 and n3 stays open, and is the reference for the rate.
"""

from __future__ import annotations

import sys
import time

from bench import throughput
from bench.figures import Row, command_line, exit_status, markdown
from bench.throughput import Way
from tests.lab.encryption.encrypted_lab import encrypted_lab
from tests.lab.paths.blocked_ports import blocked, wait_for_port
from weave_lab import Lab, LabSpec
from weave_lab.pods import Pod
from weave_lab.traffic import flowing
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT, WIREGUARD_PORTS

_MOVE_S, _RATE_FLOOR = 6, 0.7
_INTERVAL_S = 0.004
# The default takes too long if the nodes encrypt in user space.
_BURST = 64 << 20
_BLOCKED = "UDP 6784 and 6785 blocked"


def main() -> int:
    """Prints the table. Returns the exit status."""
    parser = command_line("bench.blocked_ports", __doc__)
    parser.add_argument("--rounds", type=int, default=3, help="of ten bursts each (default 3)")
    options = parser.parse_args()
    rounds = options.rounds
    with Lab.up(LabSpec(name="b-ports", nodes=3)) as lab:
        for node in lab.nodes():
            node.add_pod("a")
        rows = _rows(lab, "unencrypted", TUNNEL_PORT, rounds)
    with encrypted_lab("b-ports", "a-secret-for-this-benchmark", nodes=3) as lab:
        rows += _rows(lab, "encrypted", WIREGUARD_PORTS[0], rounds)
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


def _rows(lab: Lab, kind: str, usual: int, rounds: int) -> list[Row]:
    """Each time ends when the routers of both nodes name the port, and a ping has passed."""
    n1, n2, n3 = lab.nodes()
    here, there, other = (node.pod("a") for node in lab.nodes())
    for peer in (n2, n3):
        wait_for_port(n1, peer, usual)
    with blocked(lab, n1, n2) as open_again:
        began = time.monotonic()
        wait_for_port(n1, n2, SPARE_PORT)
        move_s = time.monotonic() - began
        ours, reference = _way("weave-net", here, there), _way(f"UDP {usual}", here, other)
        measure = f"{_BLOCKED}, {kind}: TCP over UDP {SPARE_PORT}"
        rates = throughput.compare(measure, ours, reference, rounds, print, _RATE_FLOOR)
        with flowing([(here, there), (there, here)], _INTERVAL_S) as stop:
            # Trials of the blocked port run under the echoes, too.
            time.sleep(_MOVE_S)
            open_again()
            began = time.monotonic()
            wait_for_port(n1, n2, usual)
            back_s = time.monotonic() - began
            counts = stop()
    lost, sent = sum(each.lost for each in counts), sum(each.sent for each in counts)
    return [
        _time(f"{_BLOCKED}, {kind}: packets take UDP {SPARE_PORT} after", move_s),
        *rates,
        _time(f"ports open again, {kind}: packets take UDP {usual} after", back_s),
        Row(f"echoes lost on the way back, {kind}", f"{lost} of {sent}", "", lost, 0),
    ]


def _way(name: str, client: Pod, server: Pod) -> Way:
    return Way(name, server.enter(), client.enter(), server.address, burst=_BURST)


def _time(measure: str, seconds: float) -> Row:
    return Row(measure, f"{seconds:.1f} s", "", seconds, unit=" s")


if __name__ == "__main__":
    sys.exit(main())
