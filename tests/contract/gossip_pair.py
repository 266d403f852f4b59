"""Two linked gossip services, real or simulated, and the facts that they exchange."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from tests.ports import reserved_port
from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave_gossip.config import Config
from weave_gossip.testing.mesh import Coordinated, Mesh
from weave_gossip.testing.service import FakeGossip
from weave_gossip.wiring import run
from weave_ipam.mesh.gossip_client import GossipClient
from weave_model.peer import PeerName
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.rpc.client import connect

# The real service needs about one second to link two peers.
TIMEOUT_S = 15.0


@dataclass
class Side:
    """One of two linked gossip services."""

    name: PeerName
    stub: gossip_pb2_grpc.GossipAsyncStub
    coordination: gossip_pb2_grpc.CoordinationAsyncStub
    client: GossipClient


@dataclass
class Pair:
    """Two linked gossip services. A test can stop one of them."""

    one: Side
    other: Side
    take_other_down: Callable[[], Awaitable[None]]


@contextlib.asynccontextmanager
async def fake_pair() -> AsyncIterator[Pair]:
    """Two peers of a fake mesh."""
    mesh, coordinated = Mesh(), Coordinated()
    async with contextlib.AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="wgossip-")))
        sides = []
        for number in (1, 2):
            peer = mesh.add(PeerName(bytes([2, 0, 0, 0, 0, number])))
            path = directory / f"{number}.sock"
            await stack.enter_async_context(FakeGossip(path, peer, coordinated))
            sides.append(await side(stack, path))
        one, other = sides

        async def take_down() -> None:
            mesh.take_down(other.name)

        yield Pair(one, other, take_down)


@contextlib.asynccontextmanager
async def real_pair() -> AsyncIterator[Pair]:
    """Two services in this process, linked through TCP on the loopback interface."""
    async with contextlib.AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="wgossip-")))
        ports = [stack.enter_context(reserved_port()) for _ in range(2)]
        sides, stops = [], []
        for number, port in enumerate(ports):
            config = Config(
                socket_path=directory / f"{number}.sock",
                state_dir=directory / str(number),
                http_addr="",
                host="127.0.0.1",
                port=port,
                nickname=f"node-{number}",
                underlay_address=(bytes([127, 0, 0, 1]),),
                peers=tuple(f"127.0.0.1:{p}" for p in ports if p != port),
                coordination=f"file:{directory}/coordination.json",
            )
            supervisor = Supervisor()
            task = asyncio.create_task(run(config, supervisor))
            stops.append(functools.partial(stop, supervisor, task))
            stack.push_async_callback(stops[-1])
            sides.append(await side(stack, config.socket_path))
        pair = Pair(sides[0], sides[1], stops[1])
        await peer_at(pair.one, pair.other.name, reachable=True)
        await peer_at(pair.other, pair.one.name, reachable=True)
        yield pair


async def stop(supervisor: Supervisor, task: asyncio.Task[None]) -> None:
    supervisor.stop()
    await task
    await supervisor.close()


async def side(stack: contextlib.AsyncExitStack, path: Path) -> Side:
    channel = await stack.enter_async_context(connect(path))
    stub = gossip_pb2_grpc.GossipStub(channel)
    await stub.GetStatus(gossip_pb2.GetStatusRequest(), wait_for_ready=True, timeout=TIMEOUT_S)
    client = GossipClient(channel)
    return Side(
        (await client.identity()).name, stub, gossip_pb2_grpc.CoordinationStub(channel), client
    )


async def document_at(side: Side, topic: str, key: str, payload: bytes) -> gossip_pb2.Document:
    """Waits until a side has a document with this payload."""
    stream = side.stub.WatchDocuments(gossip_pb2.WatchDocumentsRequest(topic=topic))
    async with asyncio.timeout(TIMEOUT_S):
        async for message in stream:
            document = message.document
            if message.WhichOneof("event") == "document" and (document.key, document.payload) == (
                key,
                payload,
            ):
                stream.cancel()
                return document
    raise AssertionError("the watch ended")


async def peer_at(side: Side, name: PeerName, *, reachable: bool) -> gossip_pb2.Peer:
    """Waits until a side reports a peer in this state."""
    stream = side.stub.WatchPeers(gossip_pb2.WatchPeersRequest())
    async with asyncio.timeout(TIMEOUT_S):
        async for message in stream:
            if message.peer.name == str(name) and message.peer.reachable == reachable:
                stream.cancel()
                return message.peer
    raise AssertionError("the watch ended")


async def publish(side: Side, topic: str, key: str, payload: bytes) -> gossip_pb2.PublishResponse:
    request = gossip_pb2.PublishRequest(topic=topic, key=key, payload=payload)
    return await side.stub.Publish(request, timeout=TIMEOUT_S)
