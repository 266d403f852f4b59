"""Multicast between two nodes: the time of a join, datagrams per second, and the cost for TCP."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from bench import handmade, throughput
from bench.figures import Row, ms
from weave_lab import Lab, LabSpec
from weave_lab.groups import GroupSocket, Place

MEMBERS = (1, 10, 100)
_DATAGRAM = bytes(200)
# They fit into the buffer of a member, which reads them afterwards.
_DATAGRAMS = 5000


@dataclass(frozen=True)
class _Sandbox:
    prefix: list[str]

    def enter(self) -> list[str]:
        return self.prefix


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """All rows, from labs of their own."""
    tell("multicast")
    with Lab.up(LabSpec(name="bench-cast", nodes=2)) as lab:
        ours = _way(lab, "multicast in use")
        pods = [node.pod("a") for node in lab.nodes()]
        first, *later = (_join_s(pods[0], pods[1], f"239.2.0.{n}") for n in range(rounds + 1))
        joins = {"the cluster's first join": first, "join": statistics.median(later)}
        found = [Row(f"{k} to first datagram", ms(s), "", s, unit=" s") for k, s in joins.items()]
        spec = LabSpec(name="bench-nocast", nodes=2, environment={"WEAVE_MULTICAST": "false"})
        with Lab.up(spec) as other:
            off = _way(other, "multicast off")
            found += throughput.compare("TCP beside multicast", ours, off, rounds, tell)
        for count in MEMBERS:
            tell(f"{count} members")
            pods += [lab.node("n2").add_pod(f"m{n}") for n in range(len(pods), count + 1)]
            with handmade.vxlan(), handmade.flooded(count) as flat:
                mine, theirs = _rates([pods, list(map(_Sandbox, flat))], f"239.3.0.{count}", rounds)
            measure = f"datagrams per second to each member, with {count} on another node"
            found.append(
                Row(measure, f"{mine:,.0f}", f"flooded bridge {theirs:,.0f}", mine / theirs)
            )
    return found


def _way(lab: Lab, name: str) -> throughput.Way:
    handmade.make_bare(lab.layout.wire_netns)
    server, client = (node.add_pod("a") for node in lab.nodes())
    return throughput.Way(name, server.enter(), client.enter(), server.address)


def _join_s(source: Place, pod: Place, group: str) -> float:
    with GroupSocket(source, group) as sender, GroupSocket(pod, group) as member:
        began = time.monotonic()
        member.subscribe()
        sender.reach([member])
        return time.monotonic() - began


def _rates(networks: Sequence[Sequence[Place]], group: str, rounds: int) -> list[float]:
    """The networks take turns. The first pod of each one sends."""
    with ExitStack() as stack:
        ends = [[stack.enter_context(GroupSocket(p, group)) for p in pods] for pods in networks]
        for sender, *members in ends:
            for member in members:
                member.subscribe()
            sender.reach(members)
        samples = [[_rate(*each) for each in ends] for _ in range(rounds)]
    return [statistics.median(each) for each in zip(*samples, strict=True)]


def _rate(sender: GroupSocket, *members: GroupSocket) -> float:
    """The kernel does the work of both nodes within the call of the sender."""
    began = time.perf_counter()
    for _ in range(_DATAGRAMS):
        sender.say(_DATAGRAM)
    seconds = time.perf_counter() - began
    return min(member.heard().count(_DATAGRAM) for member in members) / seconds
