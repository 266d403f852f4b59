"""The inputs from gossip: documents, peers and messages."""

from __future__ import annotations

from collections.abc import Iterable

from weave_ipam.core.assembly import Parts
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.limits import document_fault
from weave_ipam.core.steps.progress import Progress
from weave_ipam.core.values.documents import (
    TOPIC_RING,
    UNVERSIONED,
    Acknowledgement,
    ClaimQuestion,
    DocumentValue,
    DocumentVersion,
    Message,
    SpaceDenied,
    family_of_key,
)
from weave_ipam.core.values.effects import Effect, Quarantine
from weave_ipam.core.values.results import PeerInfo
from weave_model.peer import PeerName
from weave_model.ring import RingDocument


class GossipInputs:
    """Each method takes one input with the current time, as `Allocator` explains."""

    def __init__(self, parts: Parts, progress: Progress, effects: list[Effect]) -> None:
        self._parts = parts
        self._progress = progress
        self._effects = effects

    def document_received(
        self,
        topic: str,
        writer: PeerName,
        key: str,
        value: DocumentValue,
        now: float,
        version: DocumentVersion = UNVERSIONED,
    ) -> None:
        """Gossip has a new or newer document. It also delivers the documents of this peer."""
        self._progress.advance(now)
        pool = self._pool(key)
        if pool is None and isinstance(value, RingDocument):
            self._note_life(writer, key, value)
        fault = pool.receive(topic, writer, value, version) if pool is not None else ""
        if topic == TOPIC_RING:
            self._progress.touch()
        if fault:
            self._effects.append(Quarantine(topic, writer, key, version, fault))

    def document_removed(self, topic: str, writer: PeerName, key: str, now: float) -> None:
        """Gossip has dropped a document, because its writer has departed. Idempotent."""
        self._progress.advance(now)
        pool = self._pool(key)
        if pool is not None:
            pool.remove(topic, writer)
            if topic == TOPIC_RING and writer == self._parts.peers.me:
                self._parts.takeovers.own_life.check()
                self._progress.touch()

    def documents_synced(self, topic: str, now: float) -> None:
        """Gossip has delivered all documents of the topic. Idempotent."""
        self._progress.advance(now)
        self._progress.synced(topic)

    def peers_changed(self, peers: Iterable[PeerInfo], now: float) -> None:
        """`peers` are all peers that gossip knows now. The list may have this peer, too."""
        self._progress.advance(now)
        pools, known = self._parts.pools.values(), self._parts.peers
        before, nickname = known.collision, known.nickname(known.me)
        known.replace(peers)
        if known.nickname(known.me) != nickname:
            self._parts.takeovers.own_life.register()
        for pool in pools:
            pool.ring.touch()
        self._progress.touch()
        if known.collision != before:
            # A name collision refuses waiting requests. After its end they can succeed.
            for pool in pools:
                pool.supply()
            # The other peers may have got a document of the other machine, which lacks the claim.
            for claimant in self._parts.takeovers.claimants.values():
                if claimant.round is not None:
                    claimant.round.restart()

    def message_received(self, source: PeerName, message: Message, now: float) -> None:
        """Another peer has sent a message. It may arrive late or twice."""
        self._progress.advance(now)
        # Process earlier inputs first: the message may depend on a document that has just arrived.
        self._progress.run()
        self._progress.request_pass()
        if isinstance(message, ClaimQuestion | Acknowledgement):
            self._takeover_message_received(source, message)
            return
        pool = self._parts.pools.get(message.within.family)
        if pool is None or source == self._parts.peers.me:
            return
        if isinstance(message, SpaceDenied):
            if pool.block_requests.refuse(source, message):
                pool.supply()
        elif pool.ring.view is None:
            pool.ring.initial.want()
        elif self._progress.obstacle() is None and self._parts.peers.is_reachable(source):
            needs = self._parts.queue.needs(pool.family)
            pool.donate(source, message, self._progress.now, needs)

    def _takeover_message_received(
        self, source: PeerName, message: ClaimQuestion | Acknowledgement
    ) -> None:
        if isinstance(message, Acknowledgement):
            claimant = self._parts.takeovers.claimants.get(message.within.family)
            if claimant is not None and claimant.round is not None:
                claimant.round.acknowledge(source, message)
            self._progress.touch()
        elif self._progress.unknown() is None and not self._parts.peers.collision:
            self._parts.takeovers.asked(source, message)

    def _note_life(self, writer: PeerName, key: str, document: RingDocument) -> None:
        """Takes a document of a family of which this peer has no range. Claims must still know the
        life of its writer."""
        is_valid = family_of_key(key) is document.universe.family and (
            document_fault(document.universe, document) is None
        )
        if is_valid and writer != self._parts.peers.me:
            self._parts.lives.document_seen(writer, document.epoch)

    def _pool(self, key: str) -> Pool | None:
        family = family_of_key(key)
        return self._parts.pools.get(family) if family is not None else None
