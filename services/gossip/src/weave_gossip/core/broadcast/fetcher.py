"""Asks neighbours for documents that this peer knows of but does not hold.

A missing document is asked for from one neighbour at a time. After an announcement the fetcher
waits a little, because the tree usually brings the document. After a comparison of digests it asks
at once. If a neighbour does not answer, the fetcher asks the next one that has the document. When
none is left, it gives up, and the next comparison finds the document again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from heapq import heappop, heappush

from weave_gossip.core.broadcast.batches import batches
from weave_gossip.core.documents import Document, DocumentId, DocumentVersion, id_bytes
from weave_gossip.core.effects import LinkId
from weave_gossip.core.links.table import LinkState, LinkTable
from weave_gossip.core.messages import Message, Want

# Enough for the round trip and the queue of a slow neighbour.
ANSWER_TIMEOUT_S = 1.0
# How long the tree has to bring an announced document. Short, because announcements are late
# already.
GRACE_S = 0.1
# Requests that are due within this time share a message.
GATHER_S = 0.02
# Neighbours remembered per document. More would not help: the next comparison finds what is left.
MAX_SOURCES = 4
# Missing documents remembered at a time. Enough for a new peer that learns of 10,000 peers at once.
# The next comparison finds the others.
MAX_MISSING = 65536
# A new peer of a large mesh needs many seconds to check what it has asked for. Asking again would
# multiply that work. So each fetched document adds this much patience, up to a limit.
PATIENCE_S = 0.005
MAX_PATIENCE_S = 4.0


@dataclass(slots=True, eq=False)
class _Missing:
    # The newest version that a neighbour announced. That neighbour may lie, so those with
    # older versions are asked, too.
    version: DocumentVersion
    # The neighbour that announced the document first.
    opener: LinkId
    # Neighbours not asked yet, in the order in which they announced the document.
    sources: list[LinkId]
    due: float
    is_asked: bool = False

    def add(self, link: LinkId, version: DocumentVersion, due: float) -> None:
        """Another neighbour has a version that is newer than ours."""
        if link not in self.sources and len(self.sources) < MAX_SOURCES:
            self.sources.append(link)
        if self.version < version:
            self.version = version
            self.due = min(self.due, due)

    def next_source(self, now: float) -> LinkId:
        """The neighbour to ask now. It has until `due` to answer."""
        self.due, self.is_asked = now + ANSWER_TIMEOUT_S, True
        return self.sources.pop(0)


class Fetcher:
    """The missing documents and where to get them."""

    def __init__(self, links: LinkTable, send: Callable[[LinkState, Message], None]) -> None:
        self._links = links
        self._send = send
        self._missing: dict[DocumentId, _Missing] = {}
        # The missing documents that each neighbour announced first, oldest first.
        self._opened: dict[LinkId, dict[DocumentId, None]] = {}
        # (due, sequence, id). Entries that no longer match `_missing` are skipped.
        self._queue: list[tuple[float, int, DocumentId]] = []
        self._sequence = 0
        self._patient_until = float("-inf")

    def __len__(self) -> int:
        return len(self._missing)

    def learn(
        self, link: LinkState, versions: Iterable[DocumentVersion], *, at_once: bool, now: float
    ) -> None:
        """The peer at `link` has these versions, which are newer than ours."""
        due = now + (0.0 if at_once else GRACE_S)
        for version in versions:
            missing = self._missing.get(version.id)
            if missing is None:
                if self._has_room_for(link.id):
                    self._missing[version.id] = _Missing(version, link.id, [link.id], due)
                    self._opened.setdefault(link.id, {})[version.id] = None
                    self._schedule(version.id, due)
                continue
            before = missing.due
            missing.add(link.id, version, due)
            if missing.due < before:
                self._schedule(version.id, missing.due)

    def arrived(self, document: Document) -> None:
        """Stops asking for this state of the document and for older ones."""
        missing = self._missing.get(document.id)
        if missing is not None and missing.version <= document.stamp:
            self._forget(document.id)

    def replica_grew(self, now: float) -> None:
        """An answer had a document with a new name. The quota limits how many a member invents."""
        patient_until = max(self._patient_until, now) + PATIENCE_S
        self._patient_until = min(patient_until, now + MAX_PATIENCE_S)

    def is_catching_up(self, now: float) -> bool:
        """Whether answers bring hundreds of new documents a second."""
        return self._patient_until > now + MAX_PATIENCE_S / 2

    def next_deadline(self) -> float:
        while self._queue and self._is_outdated(self._queue[0]):
            heappop(self._queue)
        return self._queue[0][0] if self._queue else float("inf")

    def run(self, now: float) -> None:
        """Asks for what is due."""
        wanted: dict[LinkId, list[DocumentId]] = {}
        while self._queue and self._queue[0][0] <= now + GATHER_S:
            entry = heappop(self._queue)
            if not self._is_outdated(entry):
                self._ask_next(entry[2], wanted, now)
        for link_id, ids in wanted.items():
            link = self._links.get(link_id)
            assert link is not None
            link.traffic.make_eager()
            for batch in batches(ids, id_bytes):
                self._send(link, Want(batch))

    # Inside

    def _ask_next(
        self, document_id: DocumentId, wanted: dict[LinkId, list[DocumentId]], now: float
    ) -> None:
        missing = self._missing[document_id]
        if missing.is_asked and self.is_catching_up(now):
            missing.due = now + ANSWER_TIMEOUT_S
            self._schedule(document_id, missing.due)
            return
        while missing.sources:
            link = self._links.get(missing.next_source(now))
            if link is not None and not link.is_blocked:
                wanted.setdefault(link.id, []).append(document_id)
                self._schedule(document_id, missing.due)
                return
        self._forget(document_id)

    def _has_room_for(self, link: LinkId) -> bool:
        """Makes room if there is none: the neighbour with most missing documents loses one.

        Otherwise a neighbour could invent so many that this peer never asks others for theirs.
        """
        if len(self._missing) < MAX_MISSING:
            return True
        most = max(self._opened.values(), key=len)
        if len(most) <= len(self._opened.get(link, ())) + 1:
            return False
        self._forget(next(iter(most)))
        return True

    def _forget(self, document_id: DocumentId) -> None:
        opener = self._missing.pop(document_id).opener
        opened = self._opened[opener]
        del opened[document_id]
        if not opened:
            del self._opened[opener]

    def _schedule(self, document_id: DocumentId, due: float) -> None:
        self._sequence += 1
        heappush(self._queue, (due, self._sequence, document_id))

    def _is_outdated(self, entry: tuple[float, int, DocumentId]) -> bool:
        missing = self._missing.get(entry[2])
        return missing is None or missing.due != entry[0]
