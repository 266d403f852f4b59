"""A peer behind NAT gets a TCP path if it proves its key."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import pytest

from services.gossip.tests.shell.handshakes import MakeSide
from weave_gossip.codec.handshake import decode_verdict
from weave_gossip.network.errors import LinkError, NoTcpPath
from weave_gossip.network.link.dialler import reach
from weave_gossip.network.link.framing import PlainStream, encode_message, read_message
from weave_gossip.network.link.handshake import greet
from weave_gossip.network.tcp_path import paths
from weave_gossip.network.tcp_path.orders import Order
from weave_gossip.network.tcp_path.paths import TcpPath, TcpPaths
from weave_gossip.network.tcp_path.process import Process
from weave_gossip.network.tcp_path.proof import Member, prove
from weave_model.errors import Absent
from weave_model.target import Target
from weave_runtime.testing.waiting import eventually

GATEWAY, PORT = "192.0.2.1", 6785


@dataclass
class Mesh:
    """A node that all connections reach through one gateway, and two peers that it knows."""

    side: Any
    paths: TcpPaths
    target: Target
    peers: list[Any]
    orders: list[Order]

    async def dial(self, side: Any) -> TcpPath:
        return await TcpPaths(lambda _: None).find(side, self.side.name, [self.target], PORT)


@pytest.fixture
async def mesh(make_side: MakeSide, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Mesh]:
    orders: list[Order] = []

    async def carry(_: object, order: Order, *__: socket.socket) -> None:
        orders.append(order)

    monkeypatch.setattr(Process, "carry", carry)
    side, *peers = (make_side(number, "a") for number in (1, 2, 3))
    accepted = TcpPaths({peer.name: Member(peer.signer.key, ()) for peer in peers}.get)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        plain = PlainStream(reader, writer)
        with suppress(LinkError):
            await accepted.accept(plain, side, GATEWAY, await greet(plain, side, outbound=False))
        plain.abort()

    served: list[asyncio.Task[None]] = []
    server = await asyncio.start_server(
        lambda *ends: served.append(asyncio.create_task(serve(*ends))), "127.0.0.1"
    )
    async with server:
        yield Mesh(side, accepted, Target(*server.sockets[0].getsockname()), peers, orders)
        await asyncio.gather(*served)


async def test_path_belongs_to_the_peer_and_not_to_its_gateway(mesh: Mesh) -> None:
    peer, neighbour = mesh.peers

    await mesh.dial(peer)

    assert (await mesh.paths.find(None, peer.name, [], PORT)).host == GATEWAY
    with pytest.raises(Absent):
        await mesh.paths.find(None, neighbour.name, [Target(GATEWAY, 6783)], PORT)
    assert sorted(order.is_behind_nat for order in mesh.orders) == [False, True]
    assert {o.tls.peer for o in mesh.orders if o.tls} == {str(peer.name), str(mesh.side.name)}


async def test_each_peer_behind_a_gateway_has_its_own_limit(mesh: Mesh) -> None:
    peer, neighbour = mesh.peers
    for _ in range(8):
        await mesh.dial(peer)

    with pytest.raises(NoTcpPath, match="already has 8 such connections"):
        await mesh.dial(peer)
    await mesh.dial(neighbour)


async def test_handshakes_at_the_same_time_do_not_pass_the_limit(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    both_ends = asyncio.Barrier(2 * 10)
    ended: list[int] = []
    monkeypatch.setattr(Process, "carry", lambda *_: both_ends.wait())
    monkeypatch.setattr(Process, "end", lambda _, number: ended.append(number))

    await asyncio.gather(*(mesh.dial(mesh.peers[0]) for _ in range(10)))

    await eventually(lambda: len(ended) == 2)


async def test_paths_through_gateways_have_a_common_limit(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(paths, "_MOST_THROUGH_GATEWAYS", 1)
    await mesh.dial(mesh.peers[0])

    with pytest.raises(NoTcpPath, match="already come through gateways"):
        await mesh.dial(mesh.peers[1])


async def test_unknown_peer_gets_no_path(mesh: Mesh, make_side: MakeSide) -> None:
    with pytest.raises(NoTcpPath, match=f"the peer at {GATEWAY} is not known"):
        await mesh.dial(make_side(9, "a"))


async def test_peer_cannot_use_the_name_of_another_one(mesh: Mesh) -> None:
    peer, neighbour = mesh.peers

    with pytest.raises(NoTcpPath, match="not signed with the key of"):
        await mesh.dial(replace(neighbour, hello_name=peer.name))


@pytest.mark.parametrize(
    ("fault", "reason"),
    [("listener", "not signed"), ("connection", "not signed"), ("bytes", "malformed proof")],
)
async def test_proof_fits_only_its_listener_and_its_connection(
    mesh: Mesh, fault: str, reason: str
) -> None:
    peer, neighbour = mesh.peers
    plain = await reach(mesh.target.host, mesh.target.port)
    greeted = await greet(plain, peer, outbound=True, datagram_port=PORT)
    await read_message(plain)

    if fault == "listener":
        prove(plain, peer, greeted, neighbour.name)
    elif fault == "connection":
        prove(plain, peer, replace(greeted, digest=bytes(32)), mesh.side.name)
    else:
        plain.write(encode_message(b"\n\7x"))
    refusal = decode_verdict(await read_message(plain))
    plain.abort()

    assert refusal is not None
    assert reason in refusal.reason
    assert mesh.orders == []


async def test_error_names_the_reason_of_each_address(mesh: Mesh, make_side: MakeSide) -> None:
    targets = [mesh.target, Target("127.0.0.1", 1)]

    with pytest.raises(NoTcpPath, match=r"is not known; 127\.0\.0\.1:1: "):
        await TcpPaths(lambda _: None).find(make_side(9, "a"), mesh.side.name, targets, PORT)
