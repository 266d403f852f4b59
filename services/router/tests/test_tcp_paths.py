"""The router asks gossip for a TCP path only if no UDP port of a peer answers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from services.router.tests.encryption import KEY, PEER, tell_endpoint
from services.router.tests.router_world import World
from services.router.tests.worlds import NAMES, V4
from weave.gossip.v1 import gossip_pb2
from weave_router.core.encryption import Mode
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Path, PathKind
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.encryption import tcp_path_keeper
from weave_router.encryption.tcp_path_keeper import TcpPathKeeper
from weave_router.node.facts import Settings
from weave_router.node.node import Node
from weave_router.node.tcp_facts import Need
from weave_router.paths.path_status import path_statuses
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually, in_virtual_time

LOCAL_PORT = 40000


@dataclass
class PlayedGossip:
    """Opens each path at once."""

    asked: list[gossip_pb2.FindTcpPathRequest] = field(default_factory=list)
    is_udp_open: bool = False

    async def FindTcpPath(  # noqa: N802
        self, request: gossip_pb2.FindTcpPathRequest, timeout: float
    ) -> gossip_pb2.FindTcpPathResponse:
        self.asked.append(request)
        if self.is_udp_open:
            return gossip_pb2.FindTcpPathResponse(udp_open=True)
        return gossip_pb2.FindTcpPathResponse(local_port=LOCAL_PORT)


@contextlib.asynccontextmanager
async def encrypting(world: World, gossip: Any) -> AsyncIterator[Router]:
    """A router that encrypts, and a peer that has a key."""
    async with world.router(encryption=Mode.ON) as router:
        keeper = TcpPathKeeper(router.node, gossip)
        router.encryptor.when_tcp_is_needed(keeper.refresh)
        keeping = asyncio.create_task(keeper.run())
        router.node.mesh.learn_present([PEER])
        tell_endpoint(router, Mode.ON)
        try:
            yield router
        finally:
            keeping.cancel()
            await asyncio.wait([keeping])


async def test_nothing_is_asked_for_where_udp_works(world: World) -> None:
    gossip = PlayedGossip()
    world.kernel.wireguard.answering.add(KEY)
    async with encrypting(world, gossip) as router:
        await eventually(lambda: path_statuses(router.node)[0].is_encrypted)

        assert not path_statuses(router.node)[0].is_tcp
        assert gossip.asked == []


async def test_packets_take_tcp_if_no_udp_port_answers(world: World) -> None:
    gossip = PlayedGossip()
    world.kernel.wireguard.answering.add(KEY)
    world.kernel.wireguard.behind_tcp.add(KEY)
    async with encrypting(world, gossip) as router:
        await eventually(lambda: path_statuses(router.node)[0].is_tcp)

        assert gossip.asked[0] == gossip_pb2.FindTcpPathRequest(peer=str(PEER), port=6785)
        assert world.kernel.wireguard.tunnels["weave-wg"][KEY].tcp == TcpPath(LOCAL_PORT)


async def test_packets_go_back_to_udp_when_it_is_open(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tcp_path_keeper, "_PERIOD_S", 0.01)
    gossip = PlayedGossip()
    world.kernel.wireguard.answering.add(KEY)
    world.kernel.wireguard.behind_tcp.add(KEY)
    async with encrypting(world, gossip) as router:
        await eventually(lambda: path_statuses(router.node)[0].is_tcp)
        # This path is enough as long as the peer answers.
        await eventually(lambda: gossip.asked[-1].only_existing)

        gossip.is_udp_open = True

        await eventually(lambda: not path_statuses(router.node)[0].is_tcp)
        await eventually(lambda: not router.node.encryption.tcp.paths)
        assert path_statuses(router.node)[0].is_encrypted


async def test_slow_peer_does_not_delay_the_path_of_another_one(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gossip has ended the other path already, so packets are lost until the router knows it."""
    monkeypatch.setattr(tcp_path_keeper, "_PERIOD_S", 0.01)
    slow = NAMES[-1]

    class Dialling(PlayedGossip):
        async def FindTcpPath(  # noqa: N802 - the name of the RPC
            self, request: gossip_pb2.FindTcpPathRequest, timeout: float
        ) -> gossip_pb2.FindTcpPathResponse:
            if request.peer == str(slow):
                await asyncio.Event().wait()
            return await super().FindTcpPath(request, timeout)

    gossip: Any = Dialling(is_udp_open=True)
    async with world.router() as router:
        node = router.node
        node.mesh.learn_present([PEER, slow])
        node.encryption.tcp.learn_needs(used=[Need(PEER, 0)], unreached=[Need(slow, 0)])
        keeping = asyncio.create_task(TcpPathKeeper(node, gossip).run())
        try:
            await eventually(lambda: len(gossip.asked) > 2)
        finally:
            keeping.cancel()
            await asyncio.wait([keeping])

        assert node.encryption.tcp.paths == {Need(PEER, 0): TcpPath(0, is_udp_open=True)}


async def test_broken_path_gets_a_successor(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_path_keeper, "_PERIOD_S", 0.01)
    gossip = PlayedGossip()
    world.kernel.wireguard.answering.add(KEY)
    world.kernel.wireguard.behind_tcp.add(KEY)
    async with encrypting(world, gossip) as router:
        await eventually(lambda: gossip.asked and gossip.asked[-1].only_existing)

        router.node.paths.learn_verdicts({PEER: Verdict(State.DOWN, is_in_doubt=True)})

        await eventually(lambda: not gossip.asked[-1].only_existing)


async def test_relay_is_better_than_tcp(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_path_keeper, "_PERIOD_S", 0.01)
    gossip = PlayedGossip()
    world.kernel.wireguard.behind_tcp.add(KEY)
    async with encrypting(world, gossip) as router:
        router.node.paths.choose({PEER: Path(PathKind.RELAY, via=PEER)}, changes=0)
        await eventually(lambda: router.node.encryption.tcp.unreached)
        assert gossip.asked == []

        router.node.paths.choose({}, changes=0)
        await eventually(lambda: gossip.asked)


@in_virtual_time
async def test_relay_that_is_reached_by_tcp_is_no_better() -> None:
    relay = NAMES[2]
    gossip: Any = PlayedGossip()
    node = Node(Settings((V4,)))
    node.mesh.learn_present([PEER, relay])
    node.paths.choose({PEER: Path(PathKind.RELAY, via=relay)}, changes=0)
    node.encryption.tcp.learn_needs([Need(relay, 0)], [Need(PEER, 0)])

    keeping = asyncio.create_task(TcpPathKeeper(node, gossip).run())
    await asyncio.sleep(1)

    assert {request.peer for request in gossip.asked} == {str(PEER), str(relay)}
    keeping.cancel()


@in_virtual_time
async def test_peer_that_was_offline_is_looked_for_by_udp_first() -> None:
    gossip: Any = PlayedGossip()
    node = Node(Settings((V4,)))
    node.encryption.tcp.learn_needs([], [Need(PEER, 0)])
    keeping = asyncio.create_task(TcpPathKeeper(node, gossip).run())
    await asyncio.sleep(60)

    node.mesh.learn_present([PEER])
    await asyncio.sleep(15)
    assert gossip.asked == []

    await asyncio.sleep(15)
    assert gossip.asked
    keeping.cancel()


@in_virtual_time
async def test_only_one_of_two_nodes_opens_a_path_at_first() -> None:
    """With two paths, both nodes could change places again and again."""
    own, other = sorted(NAMES)[:2]
    opened = {}
    for name, peer in ((own, other), (other, own)):
        gossip: Any = PlayedGossip()
        node = Node(Settings((V4,)))
        node.own.name = name
        node.mesh.learn_present([peer])
        node.encryption.tcp.learn_needs([], [Need(peer, 0)])
        keeping = asyncio.create_task(TcpPathKeeper(node, gossip).run())
        await asyncio.sleep(5)
        opened[name] = [not request.only_existing for request in gossip.asked]
        keeping.cancel()

    assert opened == {own: [True, True], other: [False, True]}
