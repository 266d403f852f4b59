"""What a packet costs with policies, and without npc, burst by burst in turn."""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench import throughput
from bench.figures import Row
from bench.plugin import BenchError
from bench.policy import cluster, service, volleys
from bench.policy.pods import Pair, Sockets, pairs, received, sockets
from bench.policy.priority import undisturbed
from bench.policy.volleys import Volley
from bench.throughput import Way

POLICIES = (0, 1000, 10000)
# With so many, five select each pod in each direction.
FEW = 1000
ESTABLISHED_FLOOR, FIRST_FLOOR, TCP_FLOOR = 1.25, 1.6, 0.8
BURSTS = 100
# One system call sends a volley.
_VOLLEYS_A_BURST = 10
PACKETS_A_BURST = _VOLLEYS_A_BURST * volleys.MESSAGES
_PODS = 1000
_FIRST_PORT = 1024
_REFERENCE = "no npc"

Burst = Callable[[Sockets, int], float]


def rows(folder: Path, rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """Small packets, first packets, and TCP, between two pods of a node."""
    with pairs(1 + len(POLICIES)) as made:
        nodes = dict(zip((_REFERENCE, *map(_name, POLICIES)), made, strict=True))
        for policies in POLICIES:
            tell(f"  {policies:,} policies")
            ends = nodes[_name(policies)]
            work = _enforce(folder / str(policies), policies, ends)
            ends.node.call(partial(asyncio.run, work))
        with undisturbed():
            established = _compare(nodes, _established)
            first = _compare(nodes, _first)
            tcp = throughput.compare(
                f"TCP with {FEW:,} policies",
                _way(nodes, _name(FEW)),
                _way(nodes, _REFERENCE),
                rounds,
                tell,
                TCP_FLOOR,
            )
    return [
        *(
            _row(f"established UDP, {_name(policies)}", established, policies, ESTABLISHED_FLOOR)
            for policies in POLICIES
        ),
        _row("first packet, 5 policies for each direction", first, FEW, FIRST_FLOOR),
        *tcp,
    ]


async def _enforce(folder: Path, policies: int, ends: Pair) -> None:
    """Writes the policies into the kernel, where they stay."""
    async with service.running(folder, _PODS, policies) as made:
        await made.admit_all(_PODS)
        await ends.admit(made)


def _compare(nodes: dict[str, Pair], burst: Burst) -> dict[str, list[float]]:
    """Seconds of each burst by node. Raises BenchError when packets are missing."""
    times: dict[str, list[float]] = {name: [] for name in nodes}
    before = {name: received(ends.server) for name, ends in nodes.items()}
    with ExitStack() as stack:
        ends = {
            name: stack.enter_context(sockets(each, cluster.OPEN_PORT))
            for name, each in nodes.items()
        }
        for number in range(BURSTS):
            for name in nodes if number % 2 else reversed(nodes):
                times[name].append(burst(ends[name], number))
    for name, each in nodes.items():
        missing = BURSTS * PACKETS_A_BURST + before[name] - received(each.server)
        if missing > 0:
            raise BenchError(f"{missing} packets were lost on the node with {name}")
    return times


def _established(ends: Sockets, _: int) -> float:
    volley = volleys.of_one_flow()
    return sum(volley.send(ends.answered) for _ in range(_VOLLEYS_A_BURST))


def _first(ends: Sockets, number: int) -> float:
    first = _FIRST_PORT + number * PACKETS_A_BURST
    starts = range(first, first + PACKETS_A_BURST, volleys.MESSAGES)
    return sum(_opening(range(start, start + volleys.MESSAGES)).send(ends.raw) for start in starts)


def _opening(ports: Iterable[int]) -> Volley:
    return volleys.of_flows((port, cluster.OPEN_PORT) for port in ports)


def _row(measure: str, times: dict[str, list[float]], policies: int, floor: float) -> Row:
    ours, reference = times[_name(policies)], times[_REFERENCE]
    mine, theirs = (
        f"{statistics.median(each) / PACKETS_A_BURST * 1e6:.2f} us" for each in (ours, reference)
    )
    ratio = statistics.median(a / b for a, b in zip(ours, reference, strict=True))
    return Row(f"{measure}, against {_REFERENCE}", mine, theirs, ratio, floor)


def _way(nodes: dict[str, Pair], name: str) -> Way:
    ends = nodes[name]
    server, client = (each.netns.command() for each in (ends.server, ends.client))
    return Way(name, server, client, ends.server.ip, cluster.OPEN_PORT)


def _name(policies: int) -> str:
    return f"{policies:,} policies"
