"""What watchers of the gRPC interface see: documents of each topic, peers, and messages.

The driver updates the views with the effects of the core. Slow subscribers do not delay others.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace

from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.effects import DeliverUnicast
from weave_gossip.core.links.gate import Paces
from weave_gossip.core.status import PeerView
from weave_gossip.driver.nat import NatAddresses
from weave_gossip.driver.node_facts import NodeFacts
from weave_model.peer import PeerName
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.watch import Event, Table

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# How many messages of one peer a topic takes at once, and the time for one more. Far more than any
# service sends. So a member that sends too many costs the subscribers little time.
PEER_BURST = 64
PEER_REFILL_S = 0.02
MAX_PEERS = 1024
# How many messages wait for a slow subscriber before the oldest are lost. With messages of 64 KiB
# this is 8 MiB.
INBOX_MESSAGES = 128

DocumentKey = tuple[PeerName, str]


class Views:
    """Tables for watchers. They are served when `complete` was called."""

    def __init__(self, *, is_protected: bool = False) -> None:
        self.nat = NatAddresses(is_protected=is_protected)
        self.peers: Table[PeerName, PeerView] = Table()
        self._documents: dict[str, Table[DocumentKey, Document]] = {}
        self._inboxes: defaultdict[str, set[asyncio.Queue[DeliverUnicast]]] = defaultdict(set)
        self._paces = Paces(PEER_BURST, PEER_REFILL_S, MAX_PEERS)
        self._is_complete = False
        self._departed: frozenset[PeerName] = frozenset()

    def documents(self, topic: str) -> Table[DocumentKey, Document]:
        """The table of a topic, created on demand."""
        table = self._documents.get(topic)
        if table is None:
            table = self._documents[topic] = Table()
            if self._is_complete:
                table.complete()
        return table

    async def watch(
        self, topic: str, token: bytes = b""
    ) -> AsyncGenerator[Event[DocumentKey, Document]]:
        """What `Table.subscribe` yields for the documents of a topic.

        Close it with `contextlib.aclosing`. Otherwise the topic stays although it has no documents.
        """
        try:
            async with aclosing(self.documents(topic).subscribe(token)) as events:
                async for event in events:
                    yield event
        finally:
            self._forget_unused(topic)

    @property
    def is_complete(self) -> bool:
        """Whether watchers are served."""
        return self._is_complete

    def complete(self) -> None:
        """Starts to serve watchers. Idempotent."""
        if not self._is_complete:
            self._is_complete = True
            self.peers.complete()
            for table in self._documents.values():
                table.complete()

    def peer_changed(self, peer: PeerView) -> None:
        """A peer is new or has changed."""
        self.nat.moved(self.peers.items.get(peer.name, peer), peer)
        departed = peer.name in self._departed and not peer.reachable
        self.peers.put(peer.name, replace(self.nat.described(peer), departed=departed))

    def set_nodes(self, nodes: Iterable[NodeFacts]) -> None:
        """The cluster has exactly these Nodes."""
        self.nat.set_nodes(nodes)
        for peer in list(self.peers.items.values()):
            known = peer.node_addresses, peer.external_addresses
            if known != (self.nat.internal(peer), self.nat.external(peer)):
                self.peer_changed(peer)

    def linked(self, name: PeerName, host: str) -> None:
        """A link to a peer came up, with `host` at its far end."""
        self.nat.linked(name, host)
        if peer := self.peers.items.get(name):
            self.peer_changed(peer)

    def declare_departed(self, names: frozenset[PeerName]) -> None:
        """The machines of exactly these peers were deleted from the cluster."""
        changed, self._departed = names ^ self._departed, names
        for peer in filter(None, map(self.peers.items.get, changed)):
            self.peer_changed(peer)

    def document_changed(self, document: Document) -> None:
        """A document is new or has a new state."""
        self.documents(document.id.topic).put((document.id.writer, document.id.key), document)

    def document_removed(self, document_id: DocumentId) -> None:
        """A document was withdrawn or dropped. Forgets a topic without documents and watchers."""
        table = self._documents.get(document_id.topic)
        if table is None:
            return
        table.remove((document_id.writer, document_id.key))
        self._forget_unused(document_id.topic)

    def _forget_unused(self, topic: str) -> None:
        table = self._documents.get(topic)
        if table is not None and not table.items and not table.is_watched:
            del self._documents[topic]

    def deliver(self, message: DeliverUnicast, now: float) -> None:
        """Gives a message to every subscriber of its topic. There may be none.

        Drops it if its source sends too many.
        """
        inboxes = self._inboxes.get(message.topic)
        if not inboxes:
            return
        pace = self._paces.of((message.topic, message.source), now)
        if pace.wait_s(now) > 0:
            log.warning("peer sends too many messages", extra={"topic": message.topic})
            return
        pace.take(now)
        for inbox in inboxes:
            if inbox.full():
                inbox.get_nowait()
                log.warning("reader too slow, message dropped", extra={"topic": message.topic})
            inbox.put_nowait(message)

    @asynccontextmanager
    async def subscribed(self, topic: str) -> AsyncIterator[asyncio.Queue[DeliverUnicast]]:
        """A queue that gets every message of a topic from now on."""
        inbox: asyncio.Queue[DeliverUnicast] = asyncio.Queue(INBOX_MESSAGES)
        self._inboxes[topic].add(inbox)
        try:
            yield inbox
        finally:
            self._inboxes[topic].discard(inbox)
            if not self._inboxes[topic]:
                del self._inboxes[topic]
