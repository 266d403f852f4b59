"""Pings from a pod to peers show faults of this node."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

import pytest

from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.prefix import Family, Prefix
from weave_router.checks.peer_check import MAX_PEERS, PERIOD_S, SILENCE_S, PeerCheck
from weave_router.checks.probe_place import Trace
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.rules.packet_trace import Journey, Place
from weave_router.core.settings import Settings
from weave_router.core.state import Accept
from weave_router.kernel.pod_link import PodLink
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node

WALL = Accept("inet", "wall", "forward")


@dataclass
class PlayedBench:
    """Peers behind a firewall of this node. Some of them answer no ping."""

    node: Node
    mute: set[Prefix] = field(default_factory=set)
    wall: Accept | None = None
    is_helped: bool = False
    can_help: bool = True
    asked: list[Prefix] = field(default_factory=list)

    def reach(self, targets: Collection[Prefix], timeout_s: float) -> set[Prefix]:
        self.asked += targets
        return set() if self._stops() else set(targets) - self.mute

    def trace_to(self, targets: Collection[Prefix], timeout_s: float) -> list[Journey]:
        if self._stops():
            return [Journey(place=Place.FORWARD, dropped_by=self.wall)]
        return [Journey(place=Place.AFTER_POSTROUTING)]

    async def reconcile(self) -> None:
        self.is_helped = self.can_help and self.wall in self.node.data_path.refusing

    def attach(self, pods: Sequence[PodLink]) -> None: ...

    def detach(self) -> None: ...

    def outdone(self) -> set[Family]:
        return set()

    def exchange(self, sources: Iterable[Prefix], timeout_s: float) -> set[Family]:
        return set(Family)

    def watch(self, matches: Iterable[str]) -> Trace:
        raise AssertionError("all peers answer")

    def trace(self, work: object) -> list[Journey]:
        return []

    def _stops(self) -> bool:
        return self.wall is not None and not self.is_helped


@dataclass
class Rig:
    """A node whose peers all answer through their tunnels."""

    bench: PlayedBench
    now: float = 0.0

    def __post_init__(self) -> None:
        self.node = self.bench.node
        self.check = PeerCheck(self.node, self.bench, self.bench.reconcile, clock=lambda: self.now)

    async def look(self, *, at_once: bool = False) -> list[Prefix]:
        """Runs one check and returns the addresses that it pinged."""
        self.bench.asked = []
        await self.check.look(at_once=at_once)
        return self.bench.asked


@pytest.fixture
def rig() -> Rig:
    node = Node(Settings(ipalloc_range=(V4,)), OwnPeer(SELF, overlay=(Prefix.parse("10.32.0.1"),)))
    peers = NAMES[1:4]
    node.paths._probing.verdicts = dict.fromkeys(peers, Verdict(State.UP))
    node.mesh.endpoints = {
        peer: Endpoint((Prefix.parse(f"10.40.0.{number}"),), 1450)
        for number, peer in enumerate(peers, 1)
    }
    return Rig(PlayedBench(node))


async def test_look_pings_peers_at_intervals_and_on_request(rig: Rig) -> None:
    assert len(await rig.look()) == min(MAX_PEERS, len(rig.node.paths.verdicts))
    assert await rig.look() == []
    assert await rig.look(at_once=True)
    rig.now += PERIOD_S
    assert await rig.look()


async def test_look_reports_no_fault_when_a_peer_answers_no_ping(rig: Rig) -> None:
    silent = Prefix.parse("10.40.0.1")
    rig.bench.mute = {silent}

    assert silent in await rig.look()
    assert not rig.node.data_path.refusals.of_peers
    assert not list(rig.node.problems)
    assert silent not in await rig.look(at_once=True)
    rig.now += SILENCE_S
    assert silent in await rig.look()


async def test_look_adds_a_rule_to_a_chain_that_refuses_tunnels(rig: Rig) -> None:
    rig.bench.wall = WALL

    await rig.look()

    assert rig.node.data_path.refusing == {WALL}
    assert not rig.node.data_path.refusals.of_peers


async def test_look_reports_barred_peers_while_no_rule_can_be_added(rig: Rig) -> None:
    rig.bench.wall, rig.bench.can_help = WALL, False

    await rig.look()
    assert set(rig.node.data_path.refusals.of_peers.values()) == {"inet wall forward"}
    assert "inet wall forward refuses packets" in rig.node.problems.stopping()

    rig.bench.wall = None
    await rig.look()
    assert not rig.node.data_path.refusals.of_peers
    assert not rig.node.problems.stopping()


async def test_look_wakes_the_paths_only_when_a_refusal_begins_or_ends(rig: Rig) -> None:
    told = []
    rig.node.on_change = lambda: told.append(bool(rig.node.facts().refusals.of_peers))
    rig.bench.can_help = False

    for rig.bench.wall in (None, WALL, WALL, None, None):
        await rig.look(at_once=True)

    assert told == [True, False]


async def test_look_pings_no_address_outside_the_range(rig: Rig) -> None:
    """A peer may publish a false address. Rules for the outside say nothing about the tunnels."""
    liar = NAMES[1]
    outside = Prefix.parse("192.0.2.1")
    rig.node.mesh.endpoints = {**rig.node.mesh.endpoints, liar: Endpoint((outside,), 1450)}

    assert outside not in await rig.look()
