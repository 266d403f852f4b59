"""Documents and messages pass between peers as whole services."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc
import pytest

from services.gossip.tests.shell.calls import Nodes, code_of, start_all
from services.gossip.tests.shell.cluster import PATIENCE_S
from weave.gossip.v1 import gossip_pb2


async def test_documents_reach_every_peer_and_can_be_withdrawn(nodes: Nodes) -> None:
    members = nodes(3)
    names = await start_all(members)

    async with members[2].watching("ring") as watch:
        await watch.until(lambda documents: documents == {})
        first = await members[0].publish("ring", "4", b"one")
        await watch.until(lambda documents: documents == {(names[0], "4"): b"one"})
        again = await members[0].publish("ring", "4", b"one")
        newer = await members[0].publish("ring", "4", b"two")
        await watch.until(lambda documents: documents == {(names[0], "4"): b"two"})
        await members[0].gossip.Withdraw(gossip_pb2.WithdrawRequest(topic="ring", key="4"))
        await watch.until(lambda documents: documents == {})

    assert again == first
    assert newer.version > first.version


async def test_watch_resumes_where_it_ended(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()
    name = await node.name()
    await node.publish("ring", "4", b"one")
    async with node.watching("ring") as watch:
        await watch.until(len)

    await node.publish("ring", "6", b"two")
    request = gossip_pb2.WatchDocumentsRequest(topic="ring", resume_token=watch.token)
    stream = node.gossip.WatchDocuments(request, timeout=PATIENCE_S)
    event = await anext(aiter(stream))
    stream.cancel()

    assert event.document.key == "6"
    assert event.document.writer == name


@pytest.mark.parametrize(
    ("topic", "key", "payload", "message"),
    [
        ("peers", "", b"", "peers"),
        ("links", "", b"", "links"),
        ("t" * 129, "", b"", "128"),
        ("ring", "k" * 129, b"", "128"),
        ("ring", "4", bytes(1 << 20), "1048576"),
    ],
    ids=["peers", "links", "long topic", "long key", "large payload"],
)
async def test_publish_refuses_a_document_over_a_limit(
    nodes: Nodes, topic: str, key: str, payload: bytes, message: str
) -> None:
    [node] = nodes(1)
    await node.start()

    code, details = await code_of(node.publish(topic, key, payload))

    assert code is grpc.StatusCode.INVALID_ARGUMENT
    assert message in details


@pytest.mark.slow
async def test_large_document_reaches_every_peer(nodes: Nodes) -> None:
    members = nodes(2)
    names = await start_all(members, password="secret")
    payload = bytes(1_000_000)

    async with members[1].watching("large") as watch:
        await members[0].publish("large", "", payload)
        await watch.until(lambda documents: documents.get((names[0], "")) == payload)


async def test_message_reaches_all_readers_of_one_peer(nodes: Nodes) -> None:
    members = nodes(2)
    names = await start_all(members)
    request = gossip_pb2.ReceiveRequest(topic="ask")
    readers = [members[1].gossip.Receive(request, timeout=PATIENCE_S) for _ in range(2)]
    other = members[1].gossip.Receive(gossip_pb2.ReceiveRequest(topic="x"), timeout=PATIENCE_S)
    for reader in (*readers, other):
        await reader.initial_metadata()

    sent = gossip_pb2.SendRequest(peer=names[1], topic="ask", payload=b"hello")
    await members[0].gossip.Send(sent, timeout=PATIENCE_S)
    await members[0].gossip.Send(
        gossip_pb2.SendRequest(peer=names[1], topic="x", payload=b"other"), timeout=PATIENCE_S
    )

    for reader in readers:
        assert await reader.read() == gossip_pb2.ReceiveResponse(source=names[0], payload=b"hello")
    assert (await other.read()).payload == b"other"
    for reader in (*readers, other):
        reader.cancel()


async def test_send_fails_without_a_route(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()

    def send(peer: str, payload: bytes = b"") -> Any:
        request = gossip_pb2.SendRequest(peer=peer, topic="t", payload=payload)
        return node.gossip.Send(request, timeout=PATIENCE_S)

    unknown = await code_of(send("02:00:00:00:00:99"))
    no_name = await code_of(send("nobody"))
    large = await code_of(send("02:00:00:00:00:99", bytes((64 << 10) + 1)))

    assert unknown[0] is grpc.StatusCode.NOT_FOUND
    assert no_name[0] is grpc.StatusCode.INVALID_ARGUMENT
    assert "'nobody'" in no_name[1]
    assert large[0] is grpc.StatusCode.INVALID_ARGUMENT


async def test_status_shows_a_quarantined_version(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()
    name = await node.name()
    published = await node.publish("ring", "4", b"odd")

    request = gossip_pb2.QuarantineRequest(
        topic="ring",
        writer=name,
        key="4",
        incarnation=published.incarnation,
        version=published.version,
        reason="not a ring",
    )
    await node.gossip.Quarantine(request)

    [item] = (await node.status()).quarantined
    assert (item.topic, item.writer, item.reason) == ("ring", name, "not a ring")
    assert item.since_unix_s > 1e9


async def test_coordination_is_served_over_grpc(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()
    stub = node.coordination
    absent = await stub.Get(gossip_pb2.GetRequest(key="ring/4"))
    watch = stub.Watch(gossip_pb2.WatchRequest(prefix="ring/"), timeout=PATIENCE_S)
    events = aiter(watch)
    opening = [(await anext(events)).WhichOneof("event") for _ in range(2)]

    def swap(key: str, revision: int) -> Any:
        return stub.CompareAndSwap(
            gossip_pb2.CompareAndSwapRequest(key=key, expected_revision=revision, value=b"x")
        )

    await swap("fence/1", 0)
    written = await swap("ring/4", 0)
    conflict = await code_of(swap("ring/4", 0))
    async with asyncio.timeout(PATIENCE_S):
        async for event in events:
            if event.WhichOneof("event") == "entry":
                break
    watch.cancel()

    assert (absent.exists, absent.revision, written.revision) == (False, 0, 1)
    assert opening == ["snapshot_start", "synced"]
    assert (event.entry.key, event.entry.revision, event.entry.value) == ("ring/4", 1, b"x")
    assert conflict == (grpc.StatusCode.ABORTED, "'ring/4' has revision 1, not 0")
