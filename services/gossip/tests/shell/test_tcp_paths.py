"""gossip opens and accepts TCP paths for datagrams of WireGuard."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import grpc
import pytest

from services.gossip.tests.shell.calls import Nodes, start_all
from services.gossip.tests.shell.cluster import PATIENCE_S, Node
from services.gossip.tests.shell.handshakes import MakeSide, MakeStreams
from weave.gossip.v1 import gossip_pb2
from weave_gossip.codec.handshake import decode_greeting, decode_verdict, encode_greeting
from weave_gossip.core.messages import Refusal
from weave_gossip.network.errors import LinkError, NoTcpPath
from weave_gossip.network.link.dialler import reach
from weave_gossip.network.link.framing import (
    CLOSED_BY_PEER,
    PlainStream,
    encode_message,
    read_message,
)
from weave_gossip.network.link.handshake import Greeted, greet
from weave_gossip.network.tcp_path import paths
from weave_gossip.network.tcp_path.orders import Event, Order, Report
from weave_gossip.network.tcp_path.paths import TcpPath, TcpPaths, Udp
from weave_gossip.network.tcp_path.proof import Member
from weave_model.errors import Absent
from weave_model.peer import PeerName
from weave_model.target import Target

HOST, LARGEST, SECRET = "10.99.0.1", 65535, "sphinx-of-black-quartz"
PING, PONG = b"ping" * 8, b"pong" * 8


@pytest.fixture
def wireguard(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Takes the place of WireGuard on all nodes, since they have the same address here."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as made:
        made.bind(("127.0.0.1", 0))
        made.setblocking(False)
        monkeypatch.setattr(paths, "WIREGUARD_PORTS", {made.getsockname()[1]})
        yield made


async def open_path(nodes: list[Node], port: int) -> gossip_pb2.FindTcpPathResponse:
    """From the first node to the second."""
    node, other = nodes
    request = gossip_pb2.FindTcpPathRequest(peer=await other.name(), port=port)
    answer: gossip_pb2.FindTcpPathResponse
    answer = await node.gossip.FindTcpPath(request, timeout=PATIENCE_S)
    return answer


async def heard(wireguard: socket.socket) -> tuple[bytes, Any]:
    async with asyncio.timeout(PATIENCE_S):
        return await asyncio.get_running_loop().sock_recvfrom(wireguard, LARGEST)


@pytest.mark.slow
async def test_datagrams_pass_between_two_nodes(nodes: Nodes, wireguard: socket.socket) -> None:
    members = nodes(2)
    await start_all(members, password=SECRET)
    port = wireguard.getsockname()[1]

    path = await open_path(members, port)
    near = "127.0.0.1", path.local_port
    wireguard.sendto(PING, near)
    ping, far = await heard(wireguard)
    wireguard.sendto(PONG, far)
    pong, back = await heard(wireguard)

    assert (ping, pong, back) == (PING, PONG, near)
    assert far != near
    assert await open_path(members, port) == path


@pytest.mark.slow
async def test_path_ends_when_the_caller_has_found_udp_open(
    nodes: Nodes, wireguard: socket.socket
) -> None:
    node, other = members = nodes(2)
    await start_all(members, password=SECRET)
    port = wireguard.getsockname()[1]
    await open_path(members, port)
    request = gossip_pb2.FindTcpPathRequest(
        peer=await other.name(), port=port, only_existing=True, udp_open=True
    )

    assert (await node.gossip.FindTcpPath(request, timeout=PATIENCE_S)).udp_open
    with pytest.raises(grpc.RpcError, match="there is no such connection"):
        await node.gossip.FindTcpPath(request, timeout=PATIENCE_S)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_name", "reason"), [(True, "this peer must use TLS"), (False, "is not known")]
)
async def test_host_of_a_peer_gets_no_path_without_tls(
    nodes: Nodes, has_name: bool, reason: str
) -> None:
    """Each process on a node can send this greeting. It needs no secret."""
    node, other = members = nodes(2)
    await start_all(members, password=SECRET)
    name = PeerName.parse(await other.name()) if has_name else None
    plain = await reach("127.0.0.1", node.config.port)
    copied = decode_greeting(await read_message(plain))

    plain.write(
        encode_message(encode_greeting(replace(copied, datagram_port=6785, datagram_peer=name)))
    )
    refusal = decode_verdict(await read_message(plain))
    plain.abort()

    assert refusal is not None
    assert reason in refusal.reason


@pytest.mark.slow
@pytest.mark.parametrize("own", ["127.0.0.1", HOST])
async def test_path_to_an_external_address_counts_as_behind_nat(make_side, wireguard, own):
    """Trials never pass there. If they counted, packets would never return to UDP."""
    dialler, listener = make_side(1, "a"), make_side(2, "a")
    near = TcpPaths(lambda _: Member(b"", [own]))
    far = TcpPaths(lambda _: Member(b"", [HOST]))
    port, served = wireguard.getsockname()[1], []

    async def serve(plain):
        await far.accept(plain, listener, HOST, await greet(plain, listener, outbound=False))

    async with await asyncio.start_server(
        lambda *ends: served.append(asyncio.create_task(serve(PlainStream(*ends)))), "127.0.0.1"
    ) as server:
        target = Target(*server.sockets[0].getsockname())
        path = await near.find(dialler, listener.name, [target], port)
        await asyncio.gather(*served)
        await asyncio.gather(near.close(), far.close())

    assert path.is_behind_nat is (own == HOST)


@pytest.mark.slow
async def test_failed_tls_gives_a_reason_and_no_path(
    make_side: MakeSide, wireguard: socket.socket
) -> None:
    dialler, listener, wanted = (make_side(number, "a") for number in (1, 2, 3))
    near, far = (TcpPaths(lambda _: Member(b"", [HOST])) for _ in range(2))
    port, served = wireguard.getsockname()[1], []

    async def serve(plain: PlainStream) -> None:
        with pytest.raises(LinkError, match="TLS failed"):
            await far.accept(plain, listener, HOST, await greet(plain, listener, outbound=False))

    async with await asyncio.start_server(
        lambda *ends: served.append(asyncio.create_task(serve(PlainStream(*ends)))), "127.0.0.1"
    ) as server:
        with pytest.raises(NoTcpPath, match="TLS failed: the certificate names another peer"):
            await near.find(dialler, wanted.name, [Target(*server.sockets[0].getsockname())], port)
        await asyncio.gather(*served, near.close())

    with pytest.raises(Absent):
        await far.find(None, dialler.name, [Target(HOST, 6783)], port)
    await far.close()


async def test_no_path_without_a_secret(nodes: Nodes, wireguard: socket.socket) -> None:
    members = nodes(2)
    await start_all(members)

    with pytest.raises(grpc.RpcError, match="there is no secret"):
        await open_path(members, wireguard.getsockname()[1])


@pytest.mark.slow
async def test_path_leads_only_to_wireguard(nodes: Nodes) -> None:
    members = nodes(2)
    await start_all(members, password=SECRET)

    with pytest.raises(grpc.RpcError, match="WireGuard has no port 53"):
        await open_path(members, 53)


async def ask(
    streams: Any, sides: tuple[Any, Any], tcp_paths: TcpPaths, port: int
) -> Refusal | None:
    """What the other node answers to `HOST`."""
    here, there = streams

    async def dial() -> Refusal | None:
        await greet(here, sides[0], outbound=True, datagram_port=port)
        refusal = decode_verdict(await read_message(here))
        here.abort()
        return refusal

    async def accept() -> None:
        greeted: Greeted = await greet(there, sides[1], outbound=False)
        await tcp_paths.accept(there, sides[1], HOST, greeted)

    answer, _ = await asyncio.gather(dial(), accept(), return_exceptions=True)
    if isinstance(answer, BaseException):
        raise answer
    return answer


@pytest.mark.parametrize(
    ("port", "reason"),
    [(6785, f"the peer at {HOST} is not known"), (53, "WireGuard has no port 53")],
)
async def test_refused_host_learns_the_reason(
    make_streams: MakeStreams, make_side: MakeSide, port: int, reason: str
) -> None:
    sides = make_side(1, "a"), make_side(2, "a")

    refusal = await ask(await make_streams(), sides, TcpPaths(lambda _: None), port)

    assert refusal is not None
    assert reason in refusal.reason


class PlayedProcess:
    """Tells what happens to paths, and carries nothing."""

    def __init__(self, on_event: Callable[[Report], None], _: Callable[[], None]) -> None:
        self.tell = on_event
        self.running: list[int] = []

    async def carry(self, order: Order, connection: socket.socket, local: socket.socket) -> None:
        connection.close()
        local.close()
        self.running.append(order.number)

    def end(self, number: int) -> None:
        self.running.remove(number)


async def test_all_paths_to_a_host_end_when_udp_is_open(
    make_streams: MakeStreams, make_side: MakeSide, monkeypatch: pytest.MonkeyPatch
) -> None:
    played: list[PlayedProcess] = []

    def make(*given: Any) -> PlayedProcess:
        played.append(PlayedProcess(*given))
        return played[0]

    monkeypatch.setattr(paths, "Process", make)
    tcp_paths = TcpPaths(lambda _: Member(b"", [HOST]))
    sides = make_side(1, "a"), make_side(2, "a")
    for _ in range(2):
        assert await ask(await make_streams(), sides, tcp_paths, 6785) is None
    (process,) = played

    async def known(udp: Udp = Udp.UNKNOWN) -> TcpPath:
        return await tcp_paths.find(None, sides[0].name, [Target(HOST, 6783)], 6785, udp)

    # A firewall blocks one direction, and the answer to the copy of a handshake has passed it.
    process.tell(Report(process.running[0], Event.UDP_PASSES))
    assert not (await known(Udp.BLOCKED)).is_udp_open
    assert not (await known()).is_udp_open
    process.tell(Report(process.running[0], Event.UDP_PASSES))

    assert (await known()).is_udp_open
    assert process.running == []
    with pytest.raises(Absent):
        await known()


@pytest.mark.parametrize("gateway", [{"is_behind_nat": True}, {"peer": PeerName(b"abcdef")}])
def test_only_a_handshake_counts_through_a_gateway(gateway: dict[str, Any]) -> None:
    path = TcpPath(HOST, 6785, PeerName(b"abcdef"), is_udp_open=True, **gateway)

    path.learn(Udp.BLOCKED)

    assert path.is_udp_open


async def test_invented_peers_share_the_limit_of_their_host(
    make_streams: MakeStreams, make_side: MakeSide, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(paths, "Process", PlayedProcess)
    monkeypatch.setattr(paths, "_MOST_FROM_HOST", 1)
    tcp_paths = TcpPaths(lambda _: Member(b"", [HOST]))
    listener, first, second = (make_side(number, "a") for number in (1, 2, 3))

    assert await ask(await make_streams(), (first, listener), tcp_paths, 6785) is None
    refusal = await ask(await make_streams(), (second, listener), tcp_paths, 6785)

    assert refusal is not None
    assert "already has 1" in refusal.reason


@pytest.mark.parametrize("is_finished", [True, False])
async def test_dial_gives_way_to_a_path_that_the_peer_is_opening(
    make_streams: MakeStreams,
    make_side: MakeSide,
    monkeypatch: pytest.MonkeyPatch,
    is_finished: bool,
) -> None:
    """But a handshake that never ends must not keep this node from dialling."""
    began, finished, dialled = asyncio.Event(), asyncio.Event(), []

    class SlowProcess(PlayedProcess):
        async def carry(self, *given: Any) -> None:
            began.set()
            await finished.wait()
            await super().carry(*given)

    async def refuse(host: str, _: int) -> None:
        dialled.append(host)
        raise LinkError(CLOSED_BY_PEER)

    monkeypatch.setattr(paths, "Process", SlowProcess)
    monkeypatch.setattr(paths, "reach", refuse)
    monkeypatch.setattr(paths, "_GIVE_WAY_S", PATIENCE_S if is_finished else 0.01)
    tcp_paths = TcpPaths(lambda _: Member(b"", [HOST]))
    peer, own = sides = make_side(1, "a"), make_side(2, "a")
    opening = asyncio.create_task(ask(await make_streams(), sides, tcp_paths, 6785))
    await began.wait()

    if is_finished:
        asyncio.get_running_loop().call_soon(finished.set)
    with contextlib.suppress(NoTcpPath):
        await tcp_paths.find(own, peer.name, [Target(HOST, 6783)], 6785)
    finished.set()
    await opening

    assert dialled == ([] if is_finished else [HOST])
