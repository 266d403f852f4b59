"""What the fast path of known connections gains (docs/adr/0022)."""

from __future__ import annotations

import json
import os
import re
import statistics
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from bench import handmade, throughput
from bench.connections import compare_connections
from bench.figures import Row, ms
from bench.load import Load, load
from bench.plugin import BenchError
from bench.throughput import PORT, Way
from tests.fast_path import changes
from weave_lab import Lab, LabSpec, Node
from weave_router.features.fast_path.kernel.library import Library

LAB = "bench-fast"
PROGRAMS = Path(__file__).parents[1] / "services/router/bpf/build/flow_cache.o"
SERVICE = "10.96.0.10"
_NAME = "weave-net with its fast path"
_MASQUERADED = PORT + 1
_LEASE_S = 0.1
_START_S = 20


def rows(
    plain: Node, by_hand: Way, bridge: Way, rounds: int, tell: Callable[[str], None]
) -> list[Row]:
    """Compares a lab with the fast path with a tunnel made by hand, and with the reference bridge.

    `plain` is a node without the fast path. It has the pods `server` and `near`.
    """
    tell("fast path")
    environment = {"WEAVE_FAST_PATH": "auto", "WEAVE_PROGRAMS": str(PROGRAMS)}
    with Lab.up(LabSpec(name=LAB, nodes=2, environment=environment), tell) as lab:
        n1, n2 = lab.nodes()
        server, far = n1.add_pod("server"), n2.add_pod("far")
        n1.add_pod("near")
        handmade.make_bare(lab.layout.wire_netns)
        for node in (n1, n2):
            _wait(node)
        between = Way(_NAME, server.enter(), far.enter(), server.address)
        found = [
            *_compare("between nodes", between, by_hand, (0.85, 0.95), rounds, tell),
            *_loads(between, by_hand, rounds),
            *_on_one_node(n1, plain, bridge, rounds, tell),
        ]
        translation = f"ip daddr {SERVICE} th dport {PORT} dnat ip to {server.address}:{PORT}"
        _add_nat(n2, "prerouting", f"meta l4proto {{ tcp, udp }} {translation}")
        service = replace(between, service=SERVICE)
        found += _compare("through a Service", service, by_hand, (0.85, 0.95), rounds, tell)
        with handmade.underlay() as bare:
            found += _limits(between, bare, by_hand, rounds, tell)
    return [*found, _memory()]


def _limits(
    ours: Way, bare: Way, by_hand: Way, rounds: int, tell: Callable[[str], None]
) -> list[Row]:
    """What this machine allows. These rows have no floor.

    With a core for each end, the slower end sets the rate. On one core, all work counts.
    """
    cores = os.sched_getaffinity(0)
    pairs = (("TCP on the bare underlay", bare, by_hand), ("fast TCP between nodes", ours, bare))
    found = [row for pair in pairs for row in throughput.compare(*pair, rounds, tell)]
    os.sched_setaffinity(0, {min(cores)})
    try:
        for measure, way, _ in pairs:
            found += throughput.compare(f"{measure}, on one core,", way, by_hand, rounds, tell)
    finally:
        os.sched_setaffinity(0, cores)
    return [replace(row, floor=None) for row in found]


def _memory() -> Row:
    """What the kernel charges for the maps. It reserves all their entries at once."""
    with closing(Library().load(PROGRAMS)):
        size = sum(map(_map_bytes, Path("/proc/self/fdinfo").iterdir()))
    mebibytes = size / (1 << 20)
    return Row("kernel memory of the fast path", f"{mebibytes:.1f} MiB", "", mebibytes, unit=" MiB")


def _map_bytes(descriptor: Path) -> int:
    try:
        found = re.search(
            r"^map_type:.*^memlock:\s*(\d+)", descriptor.read_text(), re.MULTILINE | re.DOTALL
        )
    except FileNotFoundError:
        # The descriptor of the folder itself is closed by now.
        return 0
    return int(found[1]) if found else 0


def on_node(node: Node, name: str) -> Way:
    """The path from the pod `near` of a node to its pod `server`."""
    server = node.pod("server")
    return Way(name, server.enter(), node.pod("near").enter(), server.address)


def _compare(
    place: str,
    ours: Way,
    reference: Way,
    floors: tuple[float, float],
    rounds: int,
    tell: Callable[[str], None],
) -> list[Row]:
    """The rate of TCP, and the time of an answer over TCP and UDP. `floors` are for these two."""
    found = throughput.compare(f"fast TCP {place}", ours, reference, rounds, tell, floors[0])
    for protocol in ("tcp", "udp"):
        mine, theirs = (replace(way, protocol=protocol) for way in (ours, reference))
        measure = f"fast answers over {protocol.upper()} {place}"
        found += throughput.compare_turns(measure, mine, theirs, rounds, tell, floors[1])
    return found


def _on_one_node(
    fast: Node, plain: Node, bridge: Way, rounds: int, tell: Callable[[str], None]
) -> list[Row]:
    """Also traffic that gains nothing: new connections, and those with a translated source."""
    ours, without = on_node(fast, _NAME), on_node(plain, "weave-net without it")
    for node in (fast, plain):
        _add_nat(node, "postrouting", f"tcp dport {_MASQUERADED} masquerade")
    mine, theirs = (replace(way, port=_MASQUERADED) for way in (ours, without))
    return [
        *_compare("on one node", ours, without, (0.85, 1.0), rounds, tell),
        *throughput.compare("fast TCP on one node", ours, bridge, rounds, tell, 0.85),
        *compare_connections("new connections on one node", ours, without, rounds, 0.75),
        *throughput.compare("masqueraded TCP on one node", mine, theirs, rounds, tell, 0.75),
    ]


def delays(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """How much later than the normal path the fast path follows each kind of change, at most."""
    found = []
    with changes.cluster(LAB) as cluster:
        for change in changes.CHANGES:
            tell(f"fast path after {change}")
            # Each change comes at another moment of a lease.
            moments = [_LEASE_S * (1 + number / rounds) for number in range(rounds)]
            late_s = max(changes.lateness_s(cluster, change, after_s) for after_s in moments)
            measure = f"longest delay of the fast path after {change}"
            found.append(Row(measure, ms(late_s), "", late_s * 1000, unit=" ms"))
    return found


def _loads(ours: Way, reference: Way, rounds: int) -> list[Row]:
    """The rate of two streams together, and the CPU time of one."""
    two = _in_turn(ours, reference, rounds, 2)
    one = _in_turn(ours, reference, rounds, 1)
    rates = [[each.gbit_s for each in loads] for loads in two]
    times = [[each.processor_s for each in loads] for loads in one]
    return [
        Row(
            f"two fast TCP streams between nodes against {reference.name}",
            f"{statistics.median(rates[0]):.2f} Gbit/s",
            f"{statistics.median(rates[1]):.2f} Gbit/s",
            _ratio(rates),
            1.0,
            is_at_least=True,
        ),
        Row(
            f"CPU time of fast TCP between nodes against {reference.name}",
            f"{statistics.median(times[0]):.3f} s/GB",
            f"{statistics.median(times[1]):.3f} s/GB",
            _ratio(times),
            0.9,
        ),
    ]


def _in_turn(ours: Way, reference: Way, rounds: int, streams: int) -> list[list[Load]]:
    pairs = [(load(ours, streams), load(reference, streams)) for _ in range(2 * rounds)]
    return [list(loads) for loads in zip(*pairs, strict=True)]


def _ratio(figures: list[list[float]]) -> float:
    ours, theirs = figures
    return statistics.median(a / b for a, b in zip(ours, theirs, strict=True))


def _add_nat(node: Node, hook: str, rule: str) -> None:
    """Adds a rule that translates addresses, as kube-proxy does."""
    chain = f"chain {hook} {{ type nat hook {hook} priority -100; {rule}; }}"
    done = node.exec(["nft", f"table inet bench {{ {chain}; }}"])
    if done.returncode:
        raise BenchError(done.stderr.strip())


def _wait(node: Node) -> None:
    """Raises BenchError if the node has no fast path in time."""
    end = time.monotonic() + _START_S
    while True:
        answer = json.loads(node.exec(["weave", "report"]).stdout)
        reason = answer["Router"]["DataPath"]["FastPath"]["Reason"]
        if not reason:
            return
        if time.monotonic() > end:
            raise BenchError(f"{node.name} has no fast path: {reason}")
        time.sleep(0.5)
