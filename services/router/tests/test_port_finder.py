"""Which peers get a trial of ports, and what the kernel gets from its result."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field, replace

import pytest

from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.encryption import Stage
from weave_router.core.paths import port_trials
from weave_router.core.paths.liveness import State
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner import flow_cache, plan, tunnels
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.planner.underlay_search import Place
from weave_router.core.state import KernelState
from weave_router.core.underlay import Underlay, Uplink
from weave_router.node.facts import OwnPeer, Settings
from weave_router.node.node import Node
from weave_router.paths import port_finder
from weave_router.paths.path_status import path_statuses
from weave_router.paths.port_finder import PortFinder
from weave_runtime.testing.waiting import eventually

B, C = NAMES[1], NAMES[2]
OWN, AT_B, AT_C = (Prefix.parse(f"10.99.0.{number}") for number in (1, 2, 3))
CURRENT = Endpoint((Prefix.parse("10.40.0.1"),), 1450, has_spare_port=True)
EARLIER = Endpoint((), 1450)
IN_DOUBT = Verdict(State.UP, is_in_doubt=True)


@dataclass
class PlayedWire:
    """All peers answer at the ports in `open_`."""

    idle: socket.socket
    open_: set[int] = field(default_factory=lambda: {6783})
    sent: list[Datagram] = field(default_factory=list)
    inbox: list[Datagram] = field(default_factory=list)
    # The calls of `on_asked`.
    told: list[bool] = field(default_factory=list)

    def fileno(self) -> int:
        return self.idle.fileno()

    def send(self, datagram: Datagram, source: Prefix | None) -> None:
        assert source == OWN
        self.sent.append(datagram)
        if datagram.port in self.open_ and not datagram.is_answer:
            self.inbox.append(datagram._replace(is_answer=True))

    def received(self) -> Iterable[Datagram]:
        found, self.inbox = self.inbox, []
        return found

    def close(self) -> None:
        self.idle.close()


def made_node() -> Node:
    """B has this release, and C an earlier one."""
    node = Node(Settings((V4,)), OwnPeer(SELF, (OWN,), (Prefix.parse("10.32.0.1"),)))
    node.host.underlay = Underlay((Uplink(OWN, "eth0", 1500, 24),))
    lower, upper = V4.halves()
    node.mesh.rings = {Family.IPV4: RingView(V4, (OwnedBlock(lower, SELF), OwnedBlock(upper, B)))}
    node.mesh.peers = (Peer(SELF, (OWN,)), Peer(B, (AT_B,)), Peer(C, (AT_C,)))
    node.mesh.present = frozenset({SELF, B, C})
    node.mesh.endpoints = {B: CURRENT, C: EARLIER}
    return node


Rig = tuple[Node, PlayedWire, PortFinder]


@pytest.fixture
async def rig(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:
    monkeypatch.setattr(port_finder, "_QUANTUM_S", 0.001)
    monkeypatch.setattr(port_trials, "ROUND_S", 0.001)
    monkeypatch.setattr(port_trials, "REST_S", 0.001)
    node, wire = made_node(), PlayedWire(socket.socket(type=socket.SOCK_DGRAM))
    finder = PortFinder(node, wire, lambda: None, lambda: wire.told.append(True))
    task = asyncio.create_task(finder.run())
    yield node, wire, finder
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


def ports(node: Node) -> list[int]:
    return [status.port for status in path_statuses(node)]


async def test_only_a_peer_of_this_release_moves_and_comes_back(rig: Rig) -> None:
    node, wire, finder = rig
    node.paths.verdicts = {B: IN_DOUBT, C: IN_DOUBT}
    finder.refresh()

    await eventually(lambda: ports(node) == [6783, 6784])
    node.paths.verdicts = {B: Verdict(State.UP)}
    finder.refresh()
    wire.open_.add(6784)

    await eventually(lambda: ports(node) == [6784, 6784])
    assert {datagram.address for datagram in wire.sent} == {AT_B}


async def test_router_answers_and_asks_nothing_while_all_is_well(rig: Rig) -> None:
    node, wire, finder = rig
    node.paths.verdicts = {B: Verdict(State.UP)}
    question = Datagram(AT_B, 6784, b"8 bytes!")
    wire.inbox.append(question)
    finder.refresh()

    await eventually(lambda: bool(wire.sent))

    assert wire.sent == [question._replace(is_answer=True)]


@pytest.mark.parametrize("port", [6785, 6783])
async def test_trial_of_a_peer_announces_that_wireguard_may_follow_it(rig: Rig, port: int) -> None:
    node, wire, finder = rig
    node.paths.ports.learn_places({B: Place(AT_B.to_bytes(), port)})
    wire.open_.clear()
    wire.inbox.append(Datagram(AT_B, 6783, b"8 bytes!"))
    finder.refresh()

    await eventually(lambda: bool(wire.sent))

    assert bool(wire.told) is (port == 6785)


async def test_peer_leaves_the_spare_port_when_it_gets_an_earlier_release(rig: Rig) -> None:
    node, _, finder = rig
    node.paths.ports.adopt([B, C])
    node.mesh.endpoints = {C: EARLIER}
    finder.refresh()

    await eventually(lambda: ports(node) == [6783, 6784])


async def test_wireguard_avoids_the_blocked_port_and_returns_to_it(rig: Rig) -> None:
    node, wire, finder = rig
    usual = Place(AT_B.to_bytes(), 6785)
    node.encryption.decide({B: Stage.SEND})
    node.paths.ports.learn_places({B: usual})
    node.paths.verdicts = {B: IN_DOUBT}
    finder.refresh()
    await eventually(lambda: node.paths.ports.blocked(B) == usual)

    node.paths.ports.learn_places({B: usual._replace(port=6783)})
    finder.refresh()
    wire.open_.add(6785)

    await eventually(lambda: plan.plan(node.inputs(), KernelState()).sets["reopened4"] == {AT_B})
    assert node.paths.ports.blocked(B) is None


def test_only_the_unencrypted_entry_of_a_peer_has_the_spare_port() -> None:
    node = made_node()
    node.paths.ports.adopt([B])
    inputs = node.inputs()

    clear = plan.plan(inputs, KernelState()).fdb
    options = replace(inputs.options, wireguards=("weave-wg",))
    inputs = replace(inputs, options=options, encrypted={B: CURRENT.overlay})
    encrypted = plan.plan(inputs, KernelState()).fdb

    assert {(entry.remote, entry.port) for entry in clear} == {(AT_B, 6783), (AT_C, 0)}
    assert tunnels.on_spare_port(clear, node.others) == [B]
    assert {(entry.remote, entry.port) for entry in encrypted} == {(*CURRENT.overlay, 0), (AT_C, 0)}


def test_trusted_pair_has_no_spare_port() -> None:
    """A node that is `on` takes no VXLAN there."""
    node = made_node()
    node.paths.ports.adopt([B])
    node.encryption.decide({B: Stage.TRUSTED})

    assert {entry.port for entry in plan.plan(node.inputs(), KernelState()).fdb} == {0}
    assert ports(node) == [6784, 6784]


def test_peer_at_the_spare_port_has_no_fast_path() -> None:
    node = made_node()
    node.paths.ports.adopt([B])

    found = flow_cache.wanted(node.inputs(), {})

    assert isinstance(found, flow_cache.FlowCache)
    assert set(found.peers) == {AT_C}


def test_spare_port_is_open_to_peers_of_this_release_also_while_documents_are_missing() -> None:
    node = made_node()
    before = plan.plan(node.inputs(), KernelState())
    node.mesh.endpoints = {}

    after = plan.plan(node.inputs(), before)

    assert before.sets["spare4"] == after.sets["spare4"] == {AT_B}
