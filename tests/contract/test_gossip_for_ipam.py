"""The functions of gossip that ipam needs. The fake and the real service pass the same tests.

The fake has no TCP, discovery or time.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from tests.contract.gossip_pair import (
    TIMEOUT_S,
    Pair,
    document_at,
    fake_pair,
    peer_at,
    publish,
    real_pair,
)
from weave.gossip.v1 import gossip_pb2
from weave_model.errors import Absent, Conflict, Invalid
from weave_model.peer import PeerName


@pytest.fixture(params=[fake_pair, real_pair])
async def pair(request: pytest.FixtureRequest) -> AsyncIterator[Pair]:
    async with request.param() as made:
        yield made


async def test_each_side_knows_itself_and_the_other(pair: Pair) -> None:
    own = await peer_at(pair.one, pair.one.name, reachable=True)
    other = await peer_at(pair.one, pair.other.name, reachable=True)

    assert own.self
    assert not other.self
    assert other.incarnation > 0


async def test_document_reaches_the_other_side_unchanged(pair: Pair) -> None:
    await publish(pair.one, "ring", "4", b"\x00payload\xff")

    document = await document_at(pair.other, "ring", "4", b"\x00payload\xff")

    assert document.writer == str(pair.one.name)


async def test_writer_sees_its_own_document(pair: Pair) -> None:
    answer = await publish(pair.one, "ring", "4", b"mine")

    document = await document_at(pair.one, "ring", "4", b"mine")

    assert (document.incarnation, document.version) == (answer.incarnation, answer.version)


async def test_publishing_the_same_payload_changes_nothing(pair: Pair) -> None:
    first = await publish(pair.one, "ring", "4", b"a")

    assert await publish(pair.one, "ring", "4", b"a") == first


async def test_publishing_another_payload_raises_the_version(pair: Pair) -> None:
    first = await publish(pair.one, "ring", "4", b"a")
    second = await publish(pair.one, "ring", "4", b"b")

    assert (second.incarnation, second.version) > (first.incarnation, first.version)
    await document_at(pair.other, "ring", "4", b"b")


@pytest.mark.parametrize(
    ("topic", "key", "size"),
    [("peers", "", 1), ("links", "", 1), ("t" * 129, "", 1), ("t", "k" * 129, 1)],
)
async def test_publish_refuses_invalid_documents(
    pair: Pair, topic: str, key: str, size: int
) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await publish(pair.one, topic, key, b"x" * size)

    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_withdrawn_document_is_reported_as_removed(pair: Pair) -> None:
    await publish(pair.one, "ring", "4", b"a")
    await document_at(pair.other, "ring", "4", b"a")
    stream = pair.other.stub.WatchDocuments(gossip_pb2.WatchDocumentsRequest(topic="ring"))
    messages = aiter(stream)
    async with asyncio.timeout(TIMEOUT_S):
        while (await anext(messages)).WhichOneof("event") != "synced":
            pass
        request = gossip_pb2.WithdrawRequest(topic="ring", key="4")
        await pair.one.stub.Withdraw(request, timeout=TIMEOUT_S)
        removed = (await anext(messages)).removed
    stream.cancel()

    assert (removed.writer, removed.key) == (str(pair.one.name), "4")


async def test_message_arrives_with_its_source(pair: Pair) -> None:
    stream = pair.other.stub.Receive(gossip_pb2.ReceiveRequest(topic="ipam"))
    messages = aiter(stream)
    await stream.initial_metadata()
    await peer_at(pair.one, pair.other.name, reachable=True)

    await pair.one.client.send(pair.other.name, "ipam", b"hello")
    async with asyncio.timeout(TIMEOUT_S):
        message = await anext(messages)
    stream.cancel()

    assert (message.source, message.payload) == (str(pair.one.name), b"hello")


async def test_message_to_an_unknown_peer_is_refused(pair: Pair) -> None:
    with pytest.raises(Absent):
        await pair.one.client.send(PeerName(b"\x02\xff\xff\xff\xff\xff"), "ipam", b"hello")


async def test_message_over_64_kib_is_refused(pair: Pair) -> None:
    await peer_at(pair.one, pair.other.name, reachable=True)

    with pytest.raises(Invalid):
        await pair.one.client.send(pair.other.name, "ipam", b"x" * ((64 << 10) + 1))


async def test_quarantined_version_is_shown_with_its_reason(pair: Pair) -> None:
    await publish(pair.one, "ring", "4", b"a")
    document = await document_at(pair.other, "ring", "4", b"a")

    version = (document.incarnation, document.version)
    await pair.other.client.quarantine("ring", pair.one.name, "4", version, "other range")
    status = await pair.other.stub.GetStatus(gossip_pb2.GetStatusRequest(), timeout=TIMEOUT_S)

    assert [(q.writer, q.reason) for q in status.quarantined] == [
        (str(pair.one.name), "other range")
    ]


async def test_quarantine_of_a_replaced_version_succeeds(pair: Pair) -> None:
    await pair.one.client.quarantine("ring", pair.other.name, "4", (1, 999), "gone")


async def test_remove_refuses_a_reachable_peer_and_self(pair: Pair) -> None:
    await peer_at(pair.one, pair.other.name, reachable=True)

    for name in (pair.one.name, pair.other.name):
        with pytest.raises(Conflict):
            await pair.one.client.remove_peer(name)


async def test_departed_peer_stays_known_until_it_is_removed(pair: Pair) -> None:
    await publish(pair.other, "ring", "4", b"theirs")
    await document_at(pair.one, "ring", "4", b"theirs")

    await pair.take_other_down()
    await peer_at(pair.one, pair.other.name, reachable=False)
    await document_at(pair.one, "ring", "4", b"theirs")
    await pair.one.client.remove_peer(pair.other.name)
    await pair.one.client.remove_peer(pair.other.name)

    stream = pair.one.stub.WatchDocuments(gossip_pb2.WatchDocumentsRequest(topic="ring"))
    events = []
    async for message in stream:
        events.append(message.WhichOneof("event"))
        if events[-1] == "synced":
            break
    stream.cancel()
    assert "document" not in events


async def test_coordination_returns_a_value_for_a_missing_key(pair: Pair) -> None:
    assert await pair.one.client.get("ipam/test/absent") == (0, b"")


async def test_only_one_of_two_first_writers_succeeds(pair: Pair) -> None:
    written = await asyncio.gather(
        pair.one.client.compare_and_swap("ipam/test/first", 0, b"one"),
        pair.other.client.compare_and_swap("ipam/test/first", 0, b"other"),
    )

    revision, value = await pair.one.client.get("ipam/test/first")
    assert sorted(revision is None for revision in written) == [False, True]
    assert value == (b"other" if written[0] is None else b"one")
    assert revision in written
