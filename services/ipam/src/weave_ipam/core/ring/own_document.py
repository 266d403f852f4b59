"""The ring document of this peer. Each new version is stored, and then published."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from weave_ipam.core.ring.changes import Offer, Standing, held, offers, settle
from weave_ipam.core.ring.genesis import differing, seeds_within
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.replicas import Replicas
from weave_ipam.core.ring.view import View
from weave_ipam.core.ring.widening import resized
from weave_ipam.core.values.documents import TOPIC_RING, family_key
from weave_ipam.core.values.effects import Effect, Note, Persist, Publish, Severity
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.records import DocumentRecord
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, subtract
from weave_model.ring import Claim, Ended, Epoch, RingDocument

# The stamp of a document that is not complete. All holdings have a higher one.
UNMATCHED = 1


class Receipt(NamedTuple):
    """Coordination has the holdings of the life `epoch` with this stamp. They cover `offers`."""

    epoch: Epoch
    stamp: int
    offers: frozenset[Offer] = frozenset()


class OwnDocument:
    """Writes the ring document of this peer.

    Each version names the current claim, and the ended lives that other peers must know.
    """

    def __init__(
        self, replicas: Replicas, peers: Peers, lives: Lives, effects: list[Effect]
    ) -> None:
        self._replicas = replicas
        self._peers = peers
        self._lives = lives
        self._effects = effects
        self._claim: Claim | None = None
        self._ended: tuple[Ended, ...] = ()
        # The last values for which `settle` found nothing to write.
        self._settled: tuple[object, ...] = ()
        self._has_lost = False
        # Whether this peer lists a grant only with a receipt for it.
        self.is_bound = True
        self.receipt: Receipt | None = None

    def claim(self, claim: Claim | None, ended: tuple[Ended, ...]) -> None:
        """Sets the claim and the ended lives of the next version. None ends the claim."""
        self._claim, self._ended = claim, ended

    def held(self) -> list[Prefix]:
        """Returns the blocks of this peer. Empty if the life that wrote them is over."""
        own = self._replicas.own
        if own is None or self._lives.is_over(self._peers.me, own):
            return []
        return held(own)

    def take_loss(self) -> bool:
        """Returns whether this peer has lost a block to another peer since the last call."""
        has_lost, self._has_lost = self._has_lost, False
        return has_lost

    def settle(self, view: View, documents: Mapping[PeerName, RingDocument], epoch: Epoch) -> bool:
        """Writes the next version if `view` demands one. Returns whether there is one.

        `view` was computed from `documents`. `epoch` is the life of this peer.
        """
        before = self._replicas.own
        claim, changes = (self._claim, self._ended), (self._replicas.changes, self._lives.changes)
        basis = (
            view,
            epoch,
            claim,
            changes,
            self._unaware(),
            self.receipt,
            self.is_bound or self._peers.reachable,
        )
        if basis == self._settled:
            return False
        receipt = self._take_receipt(epoch)
        standing = Standing(self._peers.me, epoch, self._lives.ended, self._claim)
        permitted = receipt.offers if self.is_bound else self._of_reachable(documents, standing)
        document = settle(view, before, documents, replace(standing, permitted=permitted))
        if document is not None and receipt.stamp:
            document = replace(document, stamp=receipt.stamp)
        if document and before and document.stamp and subtract(held(before), held(document)):
            # Pods may use the lost blocks, and only the recorded holdings still name those.
            document, self.receipt = replace(document, stamp=UNMATCHED), None
        if document is None or (document := self._completed(document)) == before:
            self._settled = basis
            return False
        if before is not None:
            self._report_changes(view, before, document)
        self._put(document)
        return True

    def write(self, document: RingDocument) -> None:
        """Stores the next version, and then publishes it."""
        self._put(self._completed(document))

    def publish(self) -> None:
        """Publishes the current version, if there is one."""
        own = self._replicas.own
        if own is not None:
            key = family_key(own.universe.family)
            self._effects.append(Publish(TOPIC_RING, key, own))

    def _of_reachable(
        self, documents: Mapping[PeerName, RingDocument], standing: Standing
    ) -> frozenset[Offer]:
        """Returns the offers that need no receipt. This peer and Coordination may both have lost
        that it is bound, and a claim may have taken the space of an unreachable donor."""
        found = offers(documents, standing)
        return frozenset(offer for offer in found if self._peers.is_reachable(offer.donor))

    def _take_receipt(self, epoch: Epoch) -> Receipt:
        """Returns the receipt of this life. Its offers count once, because already the first
        version with its stamp must be complete."""
        receipt = self.receipt
        if receipt is None or receipt.epoch != epoch:
            return Receipt(epoch, 0)
        self.receipt = receipt._replace(offers=frozenset())
        return receipt

    def _put(self, document: RingDocument) -> None:
        self._replicas.put_own(document)
        self._effects.append(Persist((DocumentRecord(document),)))
        self.publish()

    def _completed(self, document: RingDocument) -> RingDocument:
        """Adds the claim and the ended lives to the next version.

        These are the lives that the claim depends on, and those in which a reachable peer still
        writes. That peer does not know that it was removed, for example because Coordination lost
        the fence. And they are the lives of the seeds that once owned a part of the blocks.
        Otherwise a peer that knows only the first ring would give that part back to such a seed.
        """
        document = resized(document, self._replicas.universe, self._replicas.first_range())
        space = (*held(document), *(grant.prefix for grant in document.grants))
        former = seeds_within(document.first_range, document.genesis, self._lives.ended, space)
        named = (self._unaware() | former) - {self._peers.me}
        ended = {Ended(peer, self._lives.before(peer)) for peer in named}
        ended.update(self._ended)
        last = self._claim, tuple(sorted(ended))
        if last == (document.claim, document.ended):
            return document
        return replace(document, claim=last[0], ended=last[1])

    def _unaware(self) -> set[PeerName]:
        """Returns the reachable peers that are removed, or write in a life that is over."""
        lives, documents = self._lives, self._replicas.documents
        return {
            peer
            for peer in lives.ended.keys() & self._peers.reachable
            if lives.is_removed(peer)
            or (peer in documents and lives.is_over(peer, documents[peer]))
        }

    def _report_changes(self, view: View, before: RingDocument, after: RingDocument) -> None:
        if before.genesis != after.genesis:
            self._note(Severity.ERROR, differing(after.genesis, before.genesis))
        lost = subtract(held(before), held(after))
        self._has_lost |= bool(lost)
        for prefix in lost:
            owners = {segment.owner for segment in view.within(prefix)}
            names = ", ".join(self._peers.label(owner) for owner in sorted(owners)) or "no peer"
            self._note(
                Severity.WARNING,
                f"IP range {prefix} belongs to {names} now: this peer stops allocating from it",
            )

    def _note(self, severity: Severity, text: str) -> None:
        self._effects.append(Note(severity, text))
