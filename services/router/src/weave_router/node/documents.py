"""The documents that routers replicate through gossip. Each node writes its
own and reads all others."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import aclosing
from typing import TYPE_CHECKING, TypeVar

from weave.gossip.v1 import gossip_pb2
from weave_model.errors import DomainError, Invalid
from weave_model.peer import PeerName
from weave_router.core import naming
from weave_router.node import codec
from weave_router.node.node import Node
from weave_runtime.rpc import replication
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.watch_messages import event_decoder
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

TOPIC_ENDPOINTS = "endpoints"
TOPIC_PATHS = "paths"
# The shortest time between two versions of a document, which change rarely. If gossip is down, the
# next try comes after this time.
PUBLISH_INTERVAL_S = 1.0

T = TypeVar("T")

log = logging.getLogger(__name__)


async def follow_documents(
    gossip: GossipAsyncStub,
    topic: str,
    read: Callable[[bytes], T],
    on_change: Callable[[Mapping[PeerName, T]], None],
) -> None:
    """Reports all readable documents of a topic, by writer, after each change, forever.

    Unreadable documents are quarantined, so that the status of the mesh shows them.
    """
    unread: list[tuple[gossip_pb2.Document, str]] = []

    def item(message: gossip_pb2.Document) -> tuple[str, tuple[PeerName, T] | None]:
        place = f"{message.writer}/{message.key}"
        if message.key:
            return place, None
        try:
            return place, (codec.read_peer_name(message.writer), read(message.payload))
        except Invalid as error:
            unread.append((message, str(error)))
            return place, None

    decode = event_decoder(item, lambda message: f"{message.writer}/{message.key}")

    request = gossip_pb2.WatchDocumentsRequest(topic=topic)
    async with aclosing(follow(topic, gossip.WatchDocuments, request, decode)) as states:
        async for state in states:
            on_change(dict(entry for entry in state.items.values() if entry is not None))
            while unread:
                await _set_aside(gossip, *unread.pop())


class Publisher:
    """Publishes this node's document of a topic after each change."""

    def __init__(
        self, gossip: GossipAsyncStub, topic: str, payload: Callable[[], bytes | None]
    ) -> None:
        """`payload` returns None while there is nothing to publish."""
        self._document = replication.OwnDocument(gossip, topic)
        self._payload = payload

    async def run(self) -> None:
        """Publishes forever."""
        while True:
            payload = self._payload()
            if payload is not None:
                await self._document.publish(payload)
            await pulse(PUBLISH_INTERVAL_S)


def endpoint(node: Node) -> bytes | None:
    """This node's document for the routers of other nodes. None: something is not known yet."""
    if node.own.name is None or not node.mtu or node.own.overlay is None:
        return None
    if node.mesh.peers is None:
        # gossip has not confirmed the name. The stored state may be of another cluster.
        return None
    if not node.data_path.stands and not node.data_path.inherits:
        # For other nodes the document is the sign that the tunnel answers.
        return None
    if node.paths.snapshot().is_pending:
        # Without the key in it, other nodes would stop sending encrypted packets.
        return None
    mac = naming.tunnel_mac(node.own.name)
    return codec.write_endpoint(node.endpoint(), mac).SerializeToString()


def reach(node: Node) -> bytes | None:
    """This node's document about its tunnels. None: something is not known yet."""
    found = node.paths.reach(time.monotonic())
    return codec.write_reach(found).SerializeToString() if found is not None else None


async def _set_aside(gossip: GossipAsyncStub, document: gossip_pb2.Document, reason: str) -> None:
    try:
        await replication.quarantine(gossip, document, reason)
    except DomainError as error:
        log.warning("unreadable document", extra={"topic": document.topic, "reason": reason})
        log.debug("could not quarantine a document", extra={"reason": str(error)})
