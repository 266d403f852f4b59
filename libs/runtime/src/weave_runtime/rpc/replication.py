"""What gossip carries for the services of a node: their documents, and messages to other nodes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING

import grpc

from weave.gossip.v1 import gossip_pb2
from weave_model.errors import DomainError, NotReady
from weave_runtime.rpc.status import domain_errors, reason_of
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# gossip is on the same node. It writes to the disk before it answers.
TIMEOUT_S = 5.0
# Gossip may have lost its state. For gossip that still has the document, this changes nothing.
REPEAT_S = 60.0
# npc publishes the pods of its node here. The agent adds this key while npc does not answer.
# It is also the feature of a peer whose release does so.
PODS_TOPIC, NPC_AWAY = "pods", "npc-away"

log = logging.getLogger(__name__)


async def publish(gossip: GossipAsyncStub, topic: str, payload: bytes, key: str = "") -> None:
    """Publishes a document of this node. Raises DomainError."""
    request = gossip_pb2.PublishRequest(topic=topic, key=key, payload=payload)
    with domain_errors():
        await gossip.Publish(request, timeout=TIMEOUT_S)


async def withdraw(gossip: GossipAsyncStub, topic: str, key: str) -> None:
    """Withdraws a document of this node, if there is one. Raises DomainError."""
    with domain_errors():
        await gossip.Withdraw(gossip_pb2.WithdrawRequest(topic=topic, key=key), timeout=TIMEOUT_S)


class OwnDocument:
    """A document that this node keeps published. A task calls `publish` again and again."""

    def __init__(self, gossip: GossipAsyncStub, topic: str) -> None:
        self._gossip = gossip
        self._topic = topic
        self._published: bytes | None = None
        self._repeat_at = 0.0
        self._publishing = Retried(f"publish the document {topic}")

    async def publish(self, payload: bytes) -> bool:
        """Publishes a payload that has changed, or that gossip got REPEAT_S ago. Returns whether
        gossip has it."""
        now = asyncio.get_running_loop().time()
        if payload == self._published and now < self._repeat_at:
            return True
        self._published = None
        try:
            await publish(self._gossip, self._topic, payload)
        except NotReady:
            # gossip starts or is down, which the status shows by itself.
            return False
        except DomainError as error:
            self._publishing.failed(error)
            return False
        self._publishing.succeeded()
        self._published, self._repeat_at = payload, now + REPEAT_S
        return True


async def quarantine(gossip: GossipAsyncStub, document: gossip_pb2.Document, reason: str) -> None:
    """Reports that this version of a document cannot be used, so that the status of the mesh shows
    it. The payload is not needed. Raises DomainError."""
    request = gossip_pb2.QuarantineRequest(
        topic=document.topic,
        writer=document.writer,
        key=document.key,
        incarnation=document.incarnation,
        version=document.version,
        reason=reason,
    )
    with domain_errors():
        await gossip.Quarantine(request, timeout=TIMEOUT_S)


async def send(gossip: GossipAsyncStub, peer: str, topic: str, payload: bytes) -> None:
    """Sends a message to one peer. Raises DomainError if gossip did not send it."""
    request = gossip_pb2.SendRequest(peer=peer, topic=topic, payload=payload)
    with domain_errors():
        await gossip.Send(request, timeout=TIMEOUT_S)


async def messages(
    gossip: GossipAsyncStub, topic: str
) -> AsyncGenerator[gossip_pb2.ReceiveResponse]:
    """Yields the messages of other peers forever. Those that arrive while gossip is down are
    lost. Close it with `contextlib.aclosing`."""
    backoff = Backoff()
    while True:
        stream = gossip.Receive(gossip_pb2.ReceiveRequest(topic=topic))
        try:
            async for message in stream:
                backoff.reset()
                yield message
        except grpc.aio.AioRpcError as error:
            log.debug("messages are lost", extra={"topic": topic, "reason": reason_of(error)})
        finally:
            stream.cancel()
        await asyncio.sleep(backoff.next_s())
