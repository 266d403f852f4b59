"""What the routers tell each other about egress: documents, and receipts for them.

A receipt only lets an ADD return. If it is lost, the packets pass all the same.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from weave_model.errors import DomainError, Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.features.egress import codec
from weave_router.features.egress.core.gateways import Document, rank_of_claim
from weave_router.features.egress.core.plan import Decision
from weave_router.node.codec import read_peer_name
from weave_router.node.documents import PUBLISH_INTERVAL_S, follow_documents
from weave_router.node.node import Node
from weave_runtime.rpc import replication
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# Each version goes to all nodes, so pods that start together share one.
_PAUSE_S = 0.05


class Exchange:
    """Belongs to one event loop."""

    def __init__(self, node: Node, on_change: Callable[[], None]) -> None:
        self._node = node
        self._on_change = on_change
        self._all: Mapping[PeerName, Document] | None = None
        self._own: Document | None = None
        # Serials by peer: of the receipts that have come, that are due, and that were sent.
        self._confirmed: dict[PeerName, int] = {}
        self._due: Mapping[PeerName, int] = {}
        self._sent: dict[PeerName, int] = {}
        # Since when each peer has owed a receipt to an ADD, and when the serial last grew.
        self._owed_since: dict[PeerName, float] = {}
        self._asked_at = 0.0
        # Addresses that have left the document, with their selectors and the serial without them.
        self._left: dict[Prefix, tuple[frozenset[str], int]] = {}
        self._has_news = asyncio.Event()
        self._has_receipt = asyncio.Condition()

    @property
    def documents(self) -> Mapping[PeerName, Document] | None:
        """Those of other nodes. None: gossip has not sent them yet."""
        if self._all is None:
            return None
        return {peer: each for peer, each in self._all.items() if peer != self._node.own.name}

    def tell(self, decision: Decision) -> None:
        """The kernel has this decision. Never blocks."""
        before, unix_ms = self._own or Document(), int(time.time() * 1000)
        others = (self._all or {}).values()
        claims = {
            address: before.claims.get(address) or rank_of_claim(address, others, unix_ms)
            for address in decision.held
        }
        is_same = (before.pods, before.relays) == (decision.pods, decision.relays)
        serial = before.serial if is_same else max(unix_ms, before.serial + 1)
        if not is_same:
            self._asked_at = time.monotonic()
        for address, selectors in before.pods.items():
            if decision.pods.get(address) != selectors:
                self._left.setdefault(address, (selectors, serial))
        self._own, self._due = (
            Document(claims, decision.pods, decision.relays, serial),
            decision.served,
        )
        self._has_news.set()

    @property
    def serial(self) -> int:
        """That of the document with the pods that this node has now."""
        return self._own.serial if self._own else 0

    async def unconfirmed(
        self, peers: Collection[PeerName], serial: int, limit_s: float
    ) -> dict[PeerName, float]:
        """Waits for their receipts. Returns the late peers, each with the seconds for which it has
        sent no receipt at all."""

        def late() -> list[PeerName]:
            return [peer for peer in peers if self._confirmed.get(peer, 0) < serial]

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s), self._has_receipt:
                await self._has_receipt.wait_for(lambda: not late())
        now = time.monotonic()
        return {peer: now - self._owed_since.setdefault(peer, now) for peer in late()}

    def ask_again(self, pause_s: float) -> None:
        """A peer confirms each serial only once, and that receipt may be lost."""
        if self._own and time.monotonic() - self._asked_at >= pause_s:
            self._own = replace(self._own, serial=self._own.serial + 1)
            self._asked_at = time.monotonic()
            self._has_news.set()

    def may_be_mistaken(self, address: Prefix, peers: Collection[PeerName]) -> bool:
        """Whether one of these peers may still know the address as a pod of other entries."""
        if address not in self._left or self._own is None:
            return False
        selectors, serial = self._left[address]
        is_behind = any(self._confirmed.get(peer, 0) < serial for peer in peers)
        return is_behind and selectors != self._own.pods.get(address)

    def forget_confirmed(self, peers: Collection[PeerName]) -> None:
        """Forgets the former pods that none of these peers knows any more."""
        oldest = min((self._confirmed.get(peer, 0) for peer in peers), default=None)
        self._left = {
            a: was for a, was in self._left.items() if oldest is not None and was[1] > oldest
        }

    async def run(self, gossip: GossipAsyncStub) -> None:
        """Exchanges messages forever."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow_documents(gossip, codec.TOPIC, codec.read, self._learn))
            tasks.create_task(self._receive(gossip))
            tasks.create_task(self._send(gossip))

    def _learn(self, documents: Mapping[PeerName, Document]) -> None:
        before, self._all = self._all or {}, documents
        # A new router gives its claims new ranks. It may owe no receipt, if the pods have ended.
        self._owed_since = {
            peer: since
            for peer, since in self._owed_since.items()
            if before.get(peer, Document()).claims == documents.get(peer, Document()).claims
        }
        self._confirmed = {p: serial for p, serial in self._confirmed.items() if p in documents}
        self._on_change()

    async def _receive(self, gossip: GossipAsyncStub) -> None:
        async with contextlib.aclosing(replication.messages(gossip, codec.TOPIC_RECEIPTS)) as got:
            async for message in got:
                with contextlib.suppress(Invalid):
                    serial = codec.read_receipt(message.payload)
                    peer = read_peer_name(message.source)
                    self._confirmed[peer] = serial
                    self._owed_since.pop(peer, None)
                    async with self._has_receipt:
                        self._has_receipt.notify_all()

    async def _send(self, gossip: GossipAsyncStub) -> None:
        document = replication.OwnDocument(gossip, codec.TOPIC)
        while True:
            await is_set_within(self._has_news, PUBLISH_INTERVAL_S)
            self._has_news.clear()
            # Until gossip has confirmed the name, the stored state may be of another cluster.
            if self._own is not None and self._node.mesh.peers is not None:
                await document.publish(codec.write(self._own))
            due = self._due
            self._sent = {peer: serial for peer, serial in self._sent.items() if peer in due}
            for peer, serial in due.items():
                if self._sent.get(peer) != serial and peer in self._node.mesh.present:
                    with contextlib.suppress(DomainError):
                        receipt = codec.write_receipt(serial)
                        await replication.send(gossip, str(peer), codec.TOPIC_RECEIPTS, receipt)
                        self._sent[peer] = serial
            await asyncio.sleep(_PAUSE_S)
