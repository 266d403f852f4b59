"""The record is a row of periods. They become longer with their age."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_npc.core.record.edges import Ledger

# Stands for all namespaces.
ALL = "*"
SHORTEST_S, KEPT_S = 300, 8 * 86_400
# The length of periods, and the age at which one joins a longer one or ends.
_AGES_S = {SHORTEST_S: 4500, 3600: 90_000, 21_600: KEPT_S}
_MOST_NOTES = 100


class Span(NamedTuple):
    """A period, in seconds since 1970."""

    start_s: int
    length_s: int

    @classmethod
    def around(cls, time_s: float, length_s: int = SHORTEST_S) -> Span:
        """That of a length which has a time."""
        return cls(int(time_s) // length_s * length_s, length_s)

    @property
    def end_s(self) -> int:
        """The start of the next one."""
        return self.start_s + self.length_s

    def aged(self, now_s: float) -> Span | None:
        """The period that should have its edges now. None: they are too old."""
        fitting = (n for n, age_s in _AGES_S.items() if now_s - self.end_s < age_s)
        length_s = next((each for each in fitting if each >= self.length_s), None)
        return Span.around(self.start_s, length_s) if length_s else None


class Covered(NamedTuple):
    """A time in which these namespaces were recorded."""

    start_s: float
    end_s: float
    namespaces: tuple[str, ...]


@dataclass(slots=True)
class Period:
    """What was recorded in a time. `notes` say what is missing besides the uncovered times."""

    ledger: Ledger = field(default_factory=Ledger)
    covered: list[Covered] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def cover(self, new: Covered) -> None:
        """Adds a time."""
        if self.covered and self.covered[-1][1:] == (new.start_s, new.namespaces):
            new = new._replace(start_s=self.covered.pop().start_s)
        self.covered.append(new)

    def note(self, text: str) -> None:
        """Adds a sentence once."""
        if text not in self.notes and len(self.notes) < _MOST_NOTES:
            self.notes.append(text)

    def add(self, other: Period, namespaces: Collection[str] = ()) -> None:
        """Adds a later period: all of it, or what may concern these namespaces."""
        for edge, counts in other.ledger.edges.items():
            if not namespaces or edge.may_concern(namespaces):
                self.ledger.add(edge, counts)
        for covered in other.covered:
            self.cover(covered)
        for text in other.notes:
            self.note(text)


def includes(recorded: Collection[str], namespace: str) -> bool:
    """Whether the value of the option names a namespace."""
    return ALL in recorded or namespace in recorded


def gaps(
    covered: Iterable[Covered], namespaces: Collection[str], start_s: float, end_s: float
) -> list[tuple[float, float]]:
    """The times in which one of these namespaces was not recorded. Without any: no namespace."""
    found = []
    for each in sorted(covered):
        if all(includes(each.namespaces, namespace) for namespace in namespaces):
            found.append((start_s, min(each.start_s, end_s)))
            start_s = max(start_s, each.end_s)
    return [(since, until) for since, until in (*found, (start_s, end_s)) if since < until]
