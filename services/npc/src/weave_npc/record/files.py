"""Keeps the record in a folder: one file of compressed JSON for each period."""

from __future__ import annotations

import re
import zlib
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from weave_npc.core.record.edges import Counts, Edge, Party
from weave_npc.core.record.periods import Covered, Period, Span
from weave_runtime.filesystem.files import replace_file

# Beyond this size the oldest periods go.
MOST_BYTES = 64 << 20
_NAME = re.compile(r"(\d+)-(\d+)\.z")
# Two positions in the parties, the rest of an edge, and its counts.
_Row = tuple[int, int, str, str, int, str, int, int, int, int, int]


class _Stored(msgspec.Struct):
    parties: list[Party]
    edges: list[_Row]
    covered: list[Covered]
    notes: list[str]
    # The checksum of the file that was added last. After a crash that file may still be there.
    joined: int = 0


class RecordFiles:
    """Methods block, and raise OSError."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def spans(self) -> list[Span]:
        """The stored periods, the oldest first."""
        names = (_NAME.fullmatch(path.name) for path in self._folder.glob("*"))
        return sorted(Span(int(name[1]), int(name[2])) for name in names if name)

    def load(self, span: Span) -> Period:
        """Empty without a readable file, so that its time counts as not recorded."""
        return decode(self._content(span))[0]

    def save(self, span: Span, period: Period, joined: int = 0) -> None:
        """Replaces a period."""
        replace_file(self._path(span), encode(period, joined))

    def total(
        self, spans: Collection[Span], namespaces: Collection[str], since_s: float = 0
    ) -> tuple[Period, float]:
        """The sum, as in `Period.add`, of those that have a time after `since_s`, and its start."""
        found, start_s = Period(), since_s
        for span in (each for each in spans if each.end_s > since_s):
            # A long period fills up over time, so its content may end well before it.
            period = self.load(span)
            if any(each.end_s > since_s for each in period.covered):
                found.add(period, namespaces)
                start_s = min(start_s, span.start_s)
        return found, start_s

    def age(self, now_s: float) -> None:
        """Joins periods that have become old, and removes the oldest."""
        for span in self.spans():
            if (longer := span.aged(now_s)) == span:
                continue
            if longer is not None:
                content, (period, joined) = self._content(span), decode(self._content(longer))
                if joined != zlib.crc32(content):
                    period.add(decode(content)[0])
                    self.save(longer, period, zlib.crc32(content))
            self._path(span).unlink()
        room = MOST_BYTES
        for path in map(self._path, reversed(self.spans())):
            if (room := room - path.stat().st_size) < 0:
                path.unlink()

    def _content(self, span: Span) -> bytes:
        with suppress(FileNotFoundError):
            return self._path(span).read_bytes()
        return b""

    def _path(self, span: Span) -> Path:
        return self._folder / f"{span.start_s}-{span.length_s}.z"


def encode(period: Period, joined: int = 0) -> bytes:
    """The content of a file."""
    places: dict[Party, int] = {}
    rows: list[_Row] = [
        (
            places.setdefault(edge.source, len(places)),
            places.setdefault(edge.destination, len(places)),
            *edge[2:],
            *(each.last_s, each.answered, each.passed, each.blocked, each.open),
        )
        for edge, each in period.ledger.edges.items()
    ]
    stored = _Stored(list(places), rows, period.covered, period.notes, joined)
    return zlib.compress(msgspec.json.encode(stored))


def decode(content: bytes) -> tuple[Period, int]:
    """The arguments of `encode`. Unreadable content is an empty period."""
    try:
        stored = msgspec.json.decode(zlib.decompress(content), type=_Stored)
        period, ends = Period(covered=stored.covered, notes=stored.notes), stored.parties
        for row in stored.edges:
            period.ledger.restore(Edge(ends[row[0]], ends[row[1]], *row[2:6]), Counts(*row[6:]))
    except zlib.error, msgspec.DecodeError, IndexError:
        return Period(), 0
    return period, stored.joined
