"""What encryption in user space costs: `make bench-sleeve`, and `make bench-encryption ROWS=tcp`.

The kernel needs no WireGuard. The processes share the processors with everything else on this
machine, so the figures need a quiet one.
"""

from __future__ import annotations

import math
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from bench import echoes, handmade, throughput
from bench.figures import Row, command_line, exit_status, markdown, ms
from bench.lossy_wire import lossy
from bench.processes import pss_mb
from bench.throughput import Way
from services.sleeve.tests.test_interoperation import PROGRAM
from tests.debian_kernel.encrypted_nodes import mtu, tunnels_of
from tests.debian_kernel.pings import reaches
from tests.debian_kernel.tcp_paths import leave_tcp, take_tcp, tcp_path
from tests.debian_kernel.underlay import ALL_UDP, firewall
from tests.kernel.cluster import Cluster
from tests.sleeve.nodes import Carriers, encrypting_nodes

_RATE_FLOOR, _TCP_PATH_FLOOR = 0.08, 0.04
_KILLS, _KILLS_S, _ECHOES = 5, 10, 5000
_LOSS, _ROUND_TRIP_S, _LOSSY_FLOOR = 0.01, 0.01, 0.8
# The default takes too long if others use the processors, too.
_BURST = 64 << 20
_LOSSY_BURST = 16 << 20
# A burst through wireguard-go takes about two seconds, but sometimes it hardly moves.
_GO_PATIENCE_S, _GO_ATTEMPTS = 10, 2
_GO = "VXLAN inside wireguard-go"


def main() -> int:
    """Prints the table. Returns the exit status."""
    parser = command_line("bench.sleeve", __doc__)
    parser.add_argument("--rounds", type=int, default=5, help="of ten bursts each (default 5)")
    parser.add_argument(
        "--tcp", action="store_true", help="only the path for networks that block all UDP"
    )
    options = parser.parse_args()
    rounds = options.rounds
    with encrypting_nodes() as (nodes, carriers):
        # The underlay of the references has no rules either.
        handmade.make_bare(nodes.switch.name)
        rows = _by_tcp(nodes, rounds)
        if not options.tcp:
            rows += [*_against_vxlan(nodes, rounds), *_against_wireguard_go(nodes, rounds)]
            rows += [_memory(carriers), *_killed(nodes, carriers), *_with_loss(nodes, rounds)]
    print(markdown(rows, check=options.check))
    limit = int(Path("/proc/sys/net/core/rmem_max").read_text())
    print(f"net.core.rmem_max is {limit}. The path over TCP needs {4 << 20} for its full rate.")
    return exit_status(rows, check=options.check)


def _ours(nodes: Cluster) -> Way:
    for node in nodes.nodes:
        node.pods[0].netns.run("ip", "link", "set", "eth0", "mtu", str(mtu(node)))
    client, server = (node.pods[0] for node in nodes.nodes)
    return Way("weave-net", server.netns.command(), client.netns.command(), server.ip, burst=_BURST)


def _against_vxlan(nodes: Cluster, rounds: int) -> list[Row]:
    """The same packets in the clear."""
    ours = _ours(nodes)
    with handmade.vxlan(mtu(nodes.nodes[0])) as clear:
        return [
            *throughput.compare("TCP", ours, clear, rounds, print, _RATE_FLOOR),
            round_trip(*throughput.turn_times(ours, clear, rounds, print)),
        ]


def round_trip(ours_s: Sequence[float], clear_s: Sequence[float]) -> Row:
    """VXLAN shows how fast the machine is."""
    ours, clear = (statistics.median(times) * 1e6 for times in (ours_s, clear_s))
    measure = "round trip of one byte, and that of kernel VXLAN"
    return Row(measure, f"{ours:.1f} us", f"{clear:.1f} us", ours, unit=" us")


def _against_wireguard_go(nodes: Cluster, rounds: int) -> list[Row]:
    """VXLAN inside WireGuard on both sides."""
    ours, size = _ours(nodes), mtu(nodes.nodes[0])
    (program,) = replace(PROGRAM, packages={"wireguard": "golang.zx2c4.com/wireguard"}).find_all(
        ["wireguard"]
    )

    def attempt() -> list[Row]:
        with handmade.vxlan(size) as by_hand:
            handmade.encrypt(size, program)
            reference = replace(by_hand, name=_GO, patience_s=_GO_PATIENCE_S)
            return throughput.compare("TCP", ours, reference, rounds, print, 1)

    return despite_stalls(attempt)


def despite_stalls(attempt: Callable[[], list[Row]]) -> list[Row]:
    """Begins again if wireguard-go stalls. Without a figure at the end, the row has failed."""
    for _ in range(_GO_ATTEMPTS):
        try:
            return attempt()
        except throughput.Stalled as error:
            if error.way != _GO:
                raise
            print(f"  {error}")
    return [Row(f"TCP against {_GO}", "not measured", "stalled", math.nan, 1, is_at_least=True)]


def _by_tcp(nodes: Cluster, rounds: int) -> list[Row]:
    """The path for networks without UDP."""
    a, b = nodes.nodes
    (tunnel,) = tunnels_of(nodes)[a.name]
    with (
        firewall(nodes.switch, ALL_UDP),
        tcp_path(a, b) as port,
        handmade.vxlan(mtu(a)) as clear,
    ):
        take_tcp(a, tunnel, port)
        assert reaches(a.pods[0], b.pods[0].ip)
        measure = "TCP where a firewall blocks all UDP"
        rows = throughput.compare(measure, _ours(nodes), clear, rounds, print, _TCP_PATH_FLOOR)
    leave_tcp(a, tunnel)
    assert reaches(b.pods[0], a.pods[0].ip)
    return rows


def _memory(carriers: Carriers) -> Row:
    size = max(pss_mb(process.pid) for process in carriers.running.values())
    return Row("memory (PSS)", f"{size:.1f} MB", "", size, unit=" MB")


def _killed(nodes: Cluster, carriers: Carriers) -> list[Row]:
    """Echoes between two pods while the process of one node is killed and starts again."""
    a, b = nodes.nodes
    with ThreadPoolExecutor(1) as pool:
        began = time.monotonic()
        echoing = pool.submit(echoes.delays, a.pods[0], b.pods[0], _ECHOES, _KILLS_S / _ECHOES)
        for number in range(_KILLS):
            time.sleep(max(0.0, began + (number + 0.5) * _KILLS_S / _KILLS - time.monotonic()))
            carriers.kill(b.number)
            carriers.start(b.number)
        delays = echoing.result()
    measure = f"killed {_KILLS} times in {_KILLS_S} s"
    lost, longest = _ECHOES - len(delays), max(delays, default=math.inf)
    return [
        Row(f"{measure}: echoes lost", f"{lost} of {_ECHOES:,}", "", lost, 0),
        Row(f"{measure}: longest delay", ms(longest), "", longest * 1e3, unit=" ms"),
    ]


def _with_loss(nodes: Cluster, rounds: int) -> list[Row]:
    """Each direction of both underlays loses frames."""
    wire = _ROUND_TRIP_S / 2, _LOSS
    with (
        handmade.vxlan(mtu(nodes.nodes[0])) as clear,
        lossy(nodes.switch.command(), "sw", "p2", *wire),
        lossy(["ip", "netns", "exec", handmade.WIRE], "wire", "n2", *wire),
    ):
        ours, reference = (
            replace(way, burst=_LOSSY_BURST, congestion_control="bbr")
            for way in (_ours(nodes), clear)
        )
        measure = f"{_LOSS * 100:g} % loss, {_ROUND_TRIP_S * 1e3:g} ms RTT, one BBR stream"
        return throughput.compare(measure, ours, reference, rounds, print, _LOSSY_FLOOR)


if __name__ == "__main__":
    sys.exit(main())
