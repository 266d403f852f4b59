"""What encryption of packets between nodes costs: `make bench-encryption`.

The kernel of the virtual machine has WireGuard, but no hardware support. So rates there say nothing
about a real machine. The ratio of two ways that encrypt the same bytes does.

For `kernel-switch`, its clock counts instructions. With the real clock, the emulator delays packets
so long that TCP repeats them, also without a switch.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from dataclasses import replace

from bench import handmade, stream, throughput
from bench.figures import Row, command_line, exit_status, markdown
from bench.throughput import Way
from tests.debian_kernel.encrypted_nodes import encrypt, exchange_keys, mtu, rotate_keys, set_mode
from tests.debian_kernel.pings import pinging
from tests.kernel.cluster import Cluster, cluster
from weave_router.core.encryption import Mode

# A burst takes about a second there.
_BURST = 4 << 20
_FLOOR = 0.7
_CHANGING_S = 15
_INTERVAL_S = 0.004
_STREAM_MBIT = 20
_HOLD_S = 1


def main() -> int:
    """Prints the table. Returns the exit status."""
    parser = command_line("bench.encryption", __doc__)
    parser.add_argument("--rounds", type=int, default=2, help="of ten bursts each (default 2)")
    groups = ("kernel-switch", "kernel-leaks", "throughput")
    parser.add_argument("group", choices=groups, help="the rows to measure")
    options = parser.parse_args()
    rows = _measure(options.group, options.rounds)
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


def _measure(group: str, rounds: int) -> list[Row]:
    with cluster(2, pods=1) as nodes:
        for node in nodes.nodes:
            set_mode(node, Mode.PERMISSIVE)
        exchange_keys(nodes)
        if group == "kernel-switch":
            return [*_there_and_back(nodes), _switched(nodes), _rotated(nodes)]
        if group == "kernel-leaks":
            # This import takes long in the virtual machine.
            from bench.kernel_leaks import leaks

            return leaks(nodes)
        return _throughput(nodes, rounds)


def _there_and_back(nodes: Cluster) -> list[Row]:
    """Echoes and a TCP stream while the nodes take the steps from `off` to `on` and back."""
    a, b = nodes.nodes
    for node in nodes.nodes:
        set_mode(node, Mode.OFF)
        node.pods[0].netns.run("ip", "link", "set", "eth0", "mtu", str(mtu(node)))

    def change_to(mode: Mode) -> None:
        for node in nodes.nodes:
            set_mode(node, Mode.PERMISSIVE)
        for near, far in ((a, b), (b, a)):
            encrypt(near, *([far] if mode is Mode.ON else []))
        for node in nodes.nodes:
            set_mode(node, mode)
        time.sleep(_HOLD_S)

    def switch() -> None:
        change_to(Mode.ON)
        change_to(Mode.OFF)

    client, server = a.pods[0], b.pods[0]
    way = Way("weave-net", server.netns.command(), client.netns.command(), server.ip)
    with (
        pinging(client, server, _INTERVAL_S) as there,
        pinging(server, client, _INTERVAL_S) as back,
    ):
        repeated = stream.retransmissions(way, _STREAM_MBIT, switch)
        counts = there(), back()
    for node in nodes.nodes:
        set_mode(node, Mode.PERMISSIVE)
    lost, sent = sum(each.lost for each in counts), sum(each.sent for each in counts)
    measure = "echoes lost in both directions during a switch off -> on -> off"
    return [Row(measure, f"{lost} of {sent}", "", lost, 0), repeated]


def _switched(nodes: Cluster) -> Row:
    """Echoes between two pods while their nodes change between clear and encrypted packets, one
    after the other."""
    a, b = nodes.nodes

    def change() -> None:
        for near, far in ((a, [b]), (b, [a]), (a, []), (b, [])):
            encrypt(near, *far)

    return _lost(nodes, "turn encryption on and off", change)


def _rotated(nodes: Cluster) -> Row:
    """The same while both nodes change their keys."""
    a, b = nodes.nodes
    encrypt(a, b)
    encrypt(b, a)
    return _lost(nodes, "change their keys", lambda: rotate_keys(nodes))


def _lost(nodes: Cluster, what: str, change: Callable[[], None]) -> Row:
    """Echoes between two pods while their nodes repeat a change."""
    a, b = nodes.nodes
    changes, end = 0, time.monotonic() + _CHANGING_S
    with pinging(a.pods[0], b.pods[0], _INTERVAL_S) as stop:
        while time.monotonic() < end:
            change()
            changes += 1
        pings = stop()
    measure = f"echoes lost while two nodes {what} {changes} times"
    return Row(measure, f"{pings.lost} of {pings.sent}", "", pings.lost, 0)


def _throughput(nodes: Cluster, rounds: int) -> list[Row]:
    """TCP between two pods, compared with the same path made by hand."""
    a, b = nodes.nodes
    for node, other in ((a, b), (b, a)):
        set_mode(node, Mode.ON)
        encrypt(node, other)
        node.pods[0].netns.run("ip", "link", "set", "eth0", "mtu", str(mtu(node)))
    handmade.make_bare(nodes.switch.name)
    server, client = b.pods[0], a.pods[0]
    ours = Way("weave-net", server.netns.command(), client.netns.command(), server.ip, burst=_BURST)
    with handmade.vxlan(mtu(a)) as by_hand:
        handmade.encrypt(mtu(a))
        reference = replace(by_hand, name="VXLAN inside WireGuard, made by hand")
        return throughput.compare("encrypted TCP", ours, reference, rounds, print, _FLOOR)


if __name__ == "__main__":
    sys.exit(main())
