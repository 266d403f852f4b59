"""A document of this node, and gossip that may be down or may lose its state."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc

from weave.gossip.v1 import gossip_pb2
from weave_runtime.rpc.replication import REPEAT_S, OwnDocument
from weave_runtime.testing.waiting import in_virtual_time


class FakeGossip:
    def __init__(self) -> None:
        self.is_away = False
        self.published: list[bytes] = []

    async def Publish(self, request: gossip_pb2.PublishRequest, timeout: float) -> None:  # noqa: N802
        if self.is_away:
            metadata: Any = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, metadata, metadata)
        self.published.append(request.payload)


@in_virtual_time
async def test_changed_document_is_published_at_once_and_the_same_one_after_a_time() -> None:
    gossip = FakeGossip()
    document = OwnDocument(gossip, "pods")  # type: ignore[arg-type]

    assert await document.publish(b"one")
    assert await document.publish(b"one")
    assert await document.publish(b"two")
    assert gossip.published == [b"one", b"two"]

    await asyncio.sleep(REPEAT_S)
    assert await document.publish(b"two")
    assert gossip.published == [b"one", b"two", b"two"]


@in_virtual_time
async def test_document_is_published_when_gossip_is_back() -> None:
    gossip = FakeGossip()
    document = OwnDocument(gossip, "pods")  # type: ignore[arg-type]
    assert await document.publish(b"one")

    gossip.is_away = True
    assert not await document.publish(b"two")
    gossip.is_away = False

    # It may not have the first one any more.
    assert await document.publish(b"one")
    assert gossip.published == [b"one", b"one"]
