"""The documents that one simulated peer holds."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Protocol

from weave_ipam.core.values.documents import DocumentVersion, Message, PublishedValue
from weave_ipam.core.values.results import PeerInfo
from weave_model.peer import PeerName

DocumentId = tuple[str, PeerName, str]


def copy_of(name: PeerName) -> PeerName:
    """The place of a copied machine in the mesh. The copy uses the name of the original."""
    return PeerName(bytes([name[0] | 4, *name[1:]]))


@dataclass(frozen=True, slots=True)
class Stored:
    """One version of a document."""

    order: DocumentVersion
    value: PublishedValue


class Listener(Protocol):
    """The ipam of one peer, as gossip sees it. It receives nothing while it is down."""

    def document_received(self, document: DocumentId, stored: Stored) -> None: ...
    def document_removed(self, document: DocumentId) -> None: ...
    def peers_changed(self, peers: list[PeerInfo]) -> None: ...
    def message_received(self, source: PeerName, message: Message) -> None: ...


@dataclass(slots=True)
class Replica:
    """The gossip of one peer. All its state is durable."""

    name: PeerName
    listener: Listener
    incarnation: int = 1
    up: bool = True
    documents: dict[DocumentId, Stored] = field(default_factory=dict)
    # Removed peers: documents up to this incarnation are dropped.
    removed: dict[PeerName, int] = field(default_factory=dict)
    noticed: frozenset[PeerName] = frozenset()
    # All peers that it was in contact with, directly or through others.
    heard_of: set[PeerName] = field(default_factory=set)
    # The machine. A copy has another one than the name that it uses.
    machine: PeerName | None = None
    # The copies that its peers refuse, because the original answers.
    is_refused: bool = False
    collides_until: float = -1.0
    # Grows with each change of `documents`, `removed` and `heard_of`.
    changes: int = 0

    @property
    def place(self) -> PeerName:
        """The place of this machine in `Links.group`."""
        return self.machine or self.name

    def image(self) -> Replica:
        """Returns a copy of what is on the disk now."""
        return replace(
            self,
            documents=dict(self.documents),
            removed=dict(self.removed),
            heard_of=set(self.heard_of),
        )

    def lose_state(self) -> None:
        """Empties the store of gossip. The kernel still has the name."""
        for part in (self.documents, self.removed, self.heard_of):
            part.clear()
        self.noticed, self.incarnation = frozenset(), 0
        self.changes += 1

    def accepts(self, document: DocumentId, stored: Stored) -> bool:
        """Whether this version is new here."""
        if stored.order.incarnation <= self.removed.get(document[1], 0):
            return False
        held = self.documents.get(document)
        if held is None or held.order != stored.order:
            return held is None or held.order < stored.order
        # A writer without files may repeat a version. Then gossip compares digests.
        return held.value != stored.value and repr(held.value) < repr(stored.value)
