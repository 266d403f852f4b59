"""The ring documents of one family that this peer has, including its own."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from weave_ipam.core.ring import widening
from weave_ipam.core.ring.genesis import differing
from weave_ipam.core.ring.limits import document_fault, incompatible
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.values.documents import UNVERSIONED, DocumentVersion, Unreadable
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import FIRST, Epoch, Genesis, RingDocument


class Replicas:
    """The newest document of each writer, or the reason why it does not count."""

    def __init__(self, universe: Prefix, me: PeerName, lives: Lives) -> None:
        self.documents: dict[PeerName, RingDocument] = {}
        # Grows with each change of `documents`.
        self.changes = 0
        self.universe = universe
        # The first range if no document names one.
        self._remembered = universe
        self._me = me
        self._lives = lives
        self._is_outdated = False
        self._faults: dict[PeerName, str] = {}
        self._versions: dict[PeerName, DocumentVersion] = {}
        # The result of `geneses`, and the value of `changes` at that time.
        self._geneses: tuple[set[Genesis], int] = set(), 0
        self._first = universe, -1

    @property
    def own(self) -> RingDocument | None:
        """The document of this peer. None: it has none."""
        return self.documents.get(self._me)

    @property
    def writers(self) -> Collection[PeerName]:
        """The peers whose documents this peer has. Some of the documents may be of ended lives."""
        return self.documents.keys()

    # Changes

    def remember(self, first: Prefix) -> None:
        """Takes the range of a first ring that this peer has stored."""
        self._remembered = first

    def put_own(self, document: RingDocument) -> None:
        """Replaces the document of this peer."""
        self.documents[self._me] = document
        self.changes += 1

    def restore_own(self, document: RingDocument) -> None:
        """Takes a document of this peer that its store has lost."""
        self._is_outdated = True
        self.put_own(document)

    def take_outdated(self) -> bool:
        """Returns whether there was a sign since the last call that the store has lost a version of
        this peer's document."""
        is_outdated, self._is_outdated = self._is_outdated, False
        return is_outdated

    def receive(
        self, writer: PeerName, value: RingDocument | Unreadable, version: DocumentVersion
    ) -> bool:
        """Stores a new or newer document of another peer. Returns whether its content has
        changed."""
        self._versions[writer] = version
        if value == self.documents.get(writer):
            return False
        self.discard(writer)
        self._versions[writer] = version
        fault = (
            value.reason if isinstance(value, Unreadable) else document_fault(self.universe, value)
        )
        if fault is not None:
            self._faults[writer] = fault
        elif isinstance(value, RingDocument):
            self.documents[writer] = value
            self._is_outdated |= self._names_unknown_grant(value)
        return True

    def _names_unknown_grant(self, document: RingDocument) -> bool:
        """Returns whether another peer has listed a grant of this life that this peer does not
        know. Then the disk has gone back to an earlier time."""
        own = self.own
        return own is not None and any(
            (each.donor, each.epoch) == (self._me, own.epoch) and each.number > own.granted
            for each in document.received
        )

    def discard(self, writer: PeerName) -> None:
        """Forgets the document of a peer."""
        self.changes += 1
        self.documents.pop(writer, None)
        self._faults.pop(writer, None)
        self._versions.pop(writer, None)

    # Queries

    def first_range(self) -> Prefix:
        """Returns the range that the seeds shared."""
        if self._first[1] != self.changes:
            first = widening.first_range(self.documents.values(), self.own, self._remembered)
            self._first = first, self.changes
        return self._first[0]

    def living(self, genesis: Genesis) -> dict[PeerName, RingDocument]:
        """Returns the documents of living peers that belong to the ring with this genesis."""
        first = self.first_range()
        return {
            writer: document
            for writer, document in self.documents.items()
            if document.genesis == genesis
            and widening.belongs(document, first)
            and not self._lives.is_over(writer, document)
        }

    def epoch_of(self, peer: PeerName) -> Epoch:
        """Returns the newest known life of a peer."""
        document = self.documents.get(peer)
        return max(self._lives.before(peer), document.epoch if document is not None else FIRST)

    def lives_of(self, peer: PeerName) -> set[Epoch]:
        """Returns the life that wrote the document of a peer, and those to which a document grants
        a block. A peer may get blocks for its next life, and die before it registers that life."""
        written = {self.documents[peer].epoch} if peer in self.documents else set()
        return written | {
            grant.epoch
            for document in self.documents.values()
            for grant in document.grants
            if grant.to == peer
        }

    def ended_by_owners(self) -> dict[PeerName, Epoch]:
        """Returns the ended lives that other owners of blocks name in their documents."""
        return dict(
            sorted(
                (each.peer, each.epoch)
                for writer, document in self.documents.items()
                if writer != self._me and document.blocks
                for each in document.ended
            )
        )

    def claims_of_others(self) -> dict[PeerName, tuple[Prefix, ...]]:
        """Returns the claims of other living peers."""
        return {
            writer: document.claim.prefixes
            for writer, document in self.documents.items()
            if writer != self._me
            and document.claim is not None
            and not self._lives.is_over(writer, document)
        }

    def highest_generation(self) -> int:
        """Returns the highest generation in any document, where a grant counts as the next
        generation of its block."""
        documents = self.documents.values()
        blocks = [block.generation for document in documents for block in document.blocks]
        return max(blocks + [g.generation + 1 for d in documents for g in d.grants], default=0)

    def geneses(self) -> set[Genesis]:
        """Returns the first rings that the documents name. Nearly always there is only one."""
        if self._geneses[1] != self.changes:
            first = self.first_range()
            named = {d.genesis for d in self.documents.values() if d.first_range == first}
            self._geneses = named, self.changes
        return self._geneses[0]

    def users(self, reachable: Collection[PeerName]) -> Counter[Genesis]:
        """Returns how many of the `reachable` peers and this one name each first ring. Empty if the
        documents do not name several."""
        named = self.geneses()
        if len(named) <= 1:
            return Counter()
        return Counter(
            document.genesis
            for writer, document in self.documents.items()
            if (writer == self._me or writer in reachable) and document.genesis in named
        )

    def rejected(self, genesis: Genesis | None) -> dict[PeerName, str]:
        """Returns the reason for each document that does not belong to the ring with this
        genesis."""
        first = self.first_range()
        rejected = self._faults | {
            writer: incompatible(document.first_range, first)
            for writer, document in self.documents.items()
            if writer != self._me and not widening.belongs(document, first)
        }
        if self.geneses() == {genesis}:
            return rejected
        for writer, document in self.documents.items():
            if writer != self._me and genesis is not None and document.genesis != genesis:
                rejected[writer] = differing(document.genesis, genesis)
        return rejected

    def version(self, writer: PeerName) -> DocumentVersion:
        """Returns the version of a writer's newest document."""
        return self._versions.get(writer, UNVERSIONED)
