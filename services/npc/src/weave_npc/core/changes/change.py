"""Compares two versions of the policies: the connections that would be allowed, and
those that would be denied."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import Family
from weave_npc.core.changes.ends import End, Ends
from weave_npc.core.changes.sides import Answers, Side, Turn, View, Worlds, rules, sides
from weave_npc.core.changes.traffic import Span, joined, spans
from weave_npc.core.policies.policy import Direction, Peer

# Sets of `Ends`: the connections from each source to each destination.
_Rectangle = tuple[int, int]
_Traffic = tuple[frozenset[Family], tuple[Span, ...]]


@dataclass(frozen=True, slots=True)
class Difference:
    """Connections from each of the sources to each of the destinations change their verdict.

    Left out are connections of a pod to itself, and those between a pod and its own node.
    `turns` has the directions that decide otherwise than before.
    """

    allowed: bool
    turns: tuple[Turn, ...]
    sources: tuple[End, ...]
    destinations: tuple[End, ...]
    families: frozenset[Family]
    traffic: tuple[Span, ...]

    @property
    def pairs(self) -> int:
        """The number of pairs of ends."""
        return len(self.sources) * len(self.destinations)


class Outcome(NamedTuple):
    """All differences, denied connections first, and how many pairs of pods have one."""

    differences: list[Difference]
    denied_pairs: int
    allowed_pairs: int
    # False: the comparison stopped before its end.
    is_complete: bool


class _Kind(NamedTuple):
    allowed: bool
    turns: tuple[Turn, ...]


def compare(worlds: Worlds, steps: int) -> Outcome:
    """The differences between two worlds with the same pods and nodes. It ends after `steps`."""
    ends = Ends(worlds)
    egress, ingress = (sides(each, worlds, ends) for each in (Direction.EGRESS, Direction.INGRESS))
    ends.tell_apart_outside(_peers([*egress, *ingress]))
    for listed, direction in ((egress, Direction.EGRESS), (ingress, Direction.INGRESS)):
        listed.append(Side(direction, ends.others, ((), ()), {}))
    comparison = _Comparison(ends, Answers(worlds, ends), steps)
    for source in egress:
        for destination in ingress:
            if source.is_changed or destination.is_changed:
                comparison.add(source, destination)
    return comparison.outcome()


class _Comparison:
    """Collects differences from pairs of sides."""

    def __init__(self, ends: Ends, answers: Answers, steps: int) -> None:
        self._ends = ends
        self._answers = answers
        self._steps = steps
        self._families = [family for family in Family if ends.having(family) & ends.pods]
        self._found: defaultdict[_Kind, defaultdict[_Rectangle, set[tuple[Family, Span]]]]
        self._found = defaultdict(lambda: defaultdict(set))
        self._pairs = {True: 0, False: 0}

    def add(self, source: Side, destination: Side) -> None:
        """Compares all traffic between two sides."""
        changed: dict[bool, set[_Rectangle]] = {True: set(), False: set()}
        for family in self._families:
            for span in spans(source.edges, destination.edges):
                if self._steps <= 0:
                    return
                for kind, rectangle in self._changes(source, destination, family, span):
                    self._found[kind][rectangle].add((family, span))
                    changed[kind.allowed].add(rectangle)
        for allowed, rectangles in changed.items():
            self._pairs[allowed] += _count(rectangles, self._ends.pods)

    def outcome(self) -> Outcome:
        """All that was found."""
        differences = [
            Difference(*kind, tuple(self._ends.of(x)), tuple(self._ends.of(y)), *traffic)
            for kind, found in self._found.items()
            for (x, y), traffic in _merged(found)
        ]
        differences.sort(key=lambda each: (each.allowed, -each.pairs, each.sources[0].name))
        return Outcome(differences, self._pairs[False], self._pairs[True], self._steps > 0)

    def _changes(
        self, source: Side, destination: Side, family: Family, span: Span
    ) -> Iterator[tuple[_Kind, _Rectangle]]:
        # A changed side goes first. Often it shows that nothing changes for the other one.
        first, second = (source, destination) if source.is_changed else (destination, source)
        for near in self._views(first, second, family, span):
            if not second.is_changed and _allows(near.turn, 0) is _allows(near.turn, 1):
                continue
            for far in self._views(second, first, family, span):
                self._steps -= 1
                egress, ingress = (near, far) if first is source else (far, near)
                turns = egress.turn, ingress.turn
                was, will = (all(_allows(turn, moment) for turn in turns) for moment in (0, 1))
                x, y = source.mask & ingress.mask, destination.mask & egress.mask
                if was is not will and all(rectangle := self._apart(x, y)):
                    changed = tuple(turn for turn in turns if turn[0] != turn[1])
                    yield _Kind(will, changed), rectangle

    def _views(self, side: Side, other: Side, family: Family, span: Span) -> list[View]:
        """The answers of a side about the ends of the other one."""
        return [view for view in self._answers.of(side, family, span) if view.mask & other.mask]

    def _apart(self, x: int, y: int) -> _Rectangle:
        """Without ends whose only connections are left out."""
        if y.bit_count() == 1:
            x &= ~self._ends.near(next(self._ends.of(y)))
        if x.bit_count() == 1:
            y &= ~self._ends.near(next(self._ends.of(x)), is_source=True)
        return x, y


def _allows(turn: Turn, moment: int) -> bool:
    judged = turn[moment]
    return judged is None or judged.allowed


def _peers(listed: Collection[Side]) -> set[Peer]:
    """The peers that the change can be about."""
    return {
        peer
        for side in listed
        if side.is_changed
        for rule in rules(side.policies, side.direction)
        for peer in rule.peers or ()
    }


def _merged(
    found: Mapping[_Rectangle, Collection[tuple[Family, Span]]],
) -> Iterator[tuple[_Rectangle, _Traffic]]:
    """The same connections in fewer rectangles."""
    by_destinations: defaultdict[tuple[int, _Traffic], int] = defaultdict(int)
    for (x, y), traffic in found.items():
        for each in _by_family(traffic):
            by_destinations[y, each] |= x
    by_sources: defaultdict[tuple[int, _Traffic], int] = defaultdict(int)
    for (y, each), x in by_destinations.items():
        by_sources[x, each] |= y
    for (x, each), y in by_sources.items():
        yield (x, y), each


def _by_family(traffic: Collection[tuple[Family, Span]]) -> Iterator[_Traffic]:
    """The spans of each family; once for both where they are equal."""
    families: defaultdict[tuple[Span, ...], set[Family]] = defaultdict(set)
    for family in Family:
        if listed := joined(span for each, span in traffic if each is family):
            families[tuple(listed)].add(family)
    for spans_of, known in families.items():
        yield frozenset(known), spans_of


def _count(rectangles: Collection[_Rectangle], pods: int) -> int:
    """The pairs of two pods in any of the rectangles."""
    rows: list[_Rectangle] = []
    for x, y in rectangles:
        cut: list[_Rectangle] = []
        rest = x & pods
        for row, columns in rows:
            if both := row & rest:
                cut.append((both, columns | y & pods))
            if other := row & ~rest:
                cut.append((other, columns))
            rest &= ~row
        rows = [*cut, (rest, y & pods)] if rest else cut
    return sum(x.bit_count() * y.bit_count() - (x & y).bit_count() for x, y in rows)
