"""The ring documents of other peers in the store of ipam. `weave_ipam.mesh.inputs` keeps the real
ones."""

from __future__ import annotations

from collections.abc import Mapping

from tests.sim_ipam.replica import DocumentId
from weave_ipam.core.values.documents import PublishedValue
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Epoch, RingDocument


class SeenDocuments:
    """A document stays until ipam hears that gossip has dropped it, or until its life is over."""

    def __init__(self, documents: Mapping[DocumentId, RingDocument] | None = None) -> None:
        self.documents = dict(documents or {})

    def remember(self, document: DocumentId, value: PublishedValue | None) -> None:
        """Stores a ring document. Any other value deletes it."""
        if isinstance(value, RingDocument):
            self.documents[document] = value
        else:
            self.documents.pop(document, None)

    def replay(self, ended: Mapping[PeerName, Epoch]) -> dict[DocumentId, RingDocument]:
        """Deletes the documents of `ended` lives, and returns the others."""
        self.documents = {
            document: value
            for document, value in self.documents.items()
            if value.epoch >= ended.get(document[1], FIRST)
        }
        return self.documents
