"""Finds the connections that a change of policies would allow, and those that it would deny.

An end is a pod, a node or something outside the cluster. A set of ends is a bit mask.
A side is the set of ends that have the same policies in one direction. A side sorts all other ends
into views, and gives the same verdicts to all ends of a view. A connection needs the egress of its
source's side and the ingress of its destination's side. So a pair of views decides a rectangle:
all connections from a set of sources to a set of destinations.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from weave_model.prefix import Family
from weave_npc.core.changes.ends import End, Ends
from weave_npc.core.changes.sides import Answers, Side, VerdictChange, View, Worlds, rules, sides
from weave_npc.core.changes.traffic import Span, joined, spans
from weave_policy.policy import Direction, Peer

# Sets of `Ends`: the connections from each source to each destination.
_Rectangle = tuple[int, int]
_Cause = tuple[Family, Span, VerdictChange]
_Traffic = tuple[frozenset[Family], tuple[Span, ...]]


@dataclass(frozen=True, slots=True)
class Difference:
    """Connections from each of the sources to each of the destinations change their verdict.

    Connections that bypass policies are left out; `Ends.exempt_peers` names them.
    `turns` has the decisions that differ from before. A pair of ends has one difference for each
    verdict, with all its traffic, unless its families differ.
    """

    allowed: bool
    turns: tuple[VerdictChange, ...]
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
    turns: tuple[VerdictChange, ...]


def compare(worlds: Worlds, steps: int, is_cancelled: Callable[[], bool] = bool) -> Outcome:
    """The differences between two worlds with the same pods and nodes. It ends after `steps`."""
    ends = Ends(worlds)
    egress, ingress = (sides(each, worlds, ends) for each in (Direction.EGRESS, Direction.INGRESS))
    ends.tell_apart_outside(_peers([*egress, *ingress]))
    for listed, direction in ((egress, Direction.EGRESS), (ingress, Direction.INGRESS)):
        listed.append(Side(direction, ends.others, ((), ()), {}))
    comparison = _Comparison(ends, Answers(worlds, ends), steps, is_cancelled)
    for source in egress:
        for destination in ingress:
            if (source.is_changed or destination.is_changed) and not is_cancelled():
                comparison.add(source, destination)
    return comparison.outcome()


class _Comparison:
    """Collects differences from pairs of sides."""

    def __init__(
        self, ends: Ends, answers: Answers, steps: int, is_cancelled: Callable[[], bool]
    ) -> None:
        self._ends = ends
        self._answers = answers
        self._steps = steps
        self._is_cancelled = is_cancelled
        self._families = [family for family in Family if ends.having(family) & ends.pods]
        self._found: defaultdict[_Kind, defaultdict[_Rectangle, set[tuple[Family, Span]]]]
        self._found = defaultdict(lambda: defaultdict(set))
        self._pairs = {True: 0, False: 0}

    def add(self, source: Side, destination: Side) -> None:
        """Compares all traffic between two sides."""
        changed: dict[bool, defaultdict[_Rectangle, set[_Cause]]]
        changed = {True: defaultdict(set), False: defaultdict(set)}
        for family, span in product(self._families, spans(source.edges, destination.edges)):
            if self._is_cancelled():
                self._steps = 0
            if self._steps <= 0:
                break
            for kind, rectangle in self._changes(source, destination, family, span):
                changed[kind.allowed][rectangle].update((family, span, t) for t in kind.turns)
        for allowed, found in changed.items():
            for (x, y), causes in _disjoint(found):
                if all(rectangle := self._apart(x, y)):
                    turns = sorted({turn for _, _, turn in causes}, key=_turn_order)
                    traffic = {(family, span) for family, span, _ in causes}
                    self._found[_Kind(allowed, tuple(turns))][rectangle] |= traffic
                sources, destinations = x & self._ends.pods, y & self._ends.pods
                both = (sources & destinations).bit_count()
                self._pairs[allowed] += sources.bit_count() * destinations.bit_count() - both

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
            if not second.is_changed and near.change.was_allowed is near.change.will_be_allowed:
                continue
            for far in self._views(second, first, family, span):
                self._steps -= 1
                egress, ingress = (near, far) if first is source else (far, near)
                turns = egress.change, ingress.change
                was_allowed = all(turn.was_allowed for turn in turns)
                will_be_allowed = all(turn.will_be_allowed for turn in turns)
                x, y = source.mask & ingress.mask, destination.mask & egress.mask
                if was_allowed is not will_be_allowed and all(rectangle := self._apart(x, y)):
                    changed = tuple(turn for turn in turns if turn.before != turn.after)
                    yield _Kind(will_be_allowed, changed), rectangle

    def _views(self, side: Side, other: Side, family: Family, span: Span) -> list[View]:
        """The answers of a side about the ends of the other one."""
        return [view for view in self._answers.of(side, family, span) if view.mask & other.mask]

    def _apart(self, x: int, y: int) -> _Rectangle:
        """Without ends whose only connections are left out."""
        if y.bit_count() == 1:
            x &= ~self._ends.exempt_peers(next(self._ends.of(y)))
        if x.bit_count() == 1:
            y &= ~self._ends.exempt_peers(next(self._ends.of(x)), is_source=True)
        return x, y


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


def _disjoint(
    found: Mapping[_Rectangle, set[_Cause]],
) -> Iterator[tuple[_Rectangle, set[_Cause]]]:
    """Each pair of ends once, with the causes of all rectangles that have it."""
    for x, rectangles in _parts((rectangle[0], rectangle) for rectangle in found):
        for y, having in _parts((rectangle[1], rectangle) for rectangle in rectangles):
            yield (x, y), set[_Cause]().union(*(found[each] for each in having))


def _parts(sets: Iterable[tuple[int, _Rectangle]]) -> list[tuple[int, list[_Rectangle]]]:
    """Disjoint sets of ends, each with the rectangles of the given sets that it is a part of."""
    equal: defaultdict[int, list[_Rectangle]] = defaultdict(list)
    for mask, rectangle in sets:
        equal[mask].append(rectangle)
    parts: list[tuple[int, list[_Rectangle]]] = []
    seen = 0
    for mask, rectangles in equal.items():
        if mask & seen:
            inside = [(part & mask, had + rectangles) for part, had in parts if part & mask]
            parts = inside + [(part & ~mask, had) for part, had in parts if part & ~mask]
        if rest := mask & ~seen:
            parts.append((rest, rectangles))
        seen |= mask
    return parts


def _turn_order(turn: VerdictChange) -> list[tuple[object, ...]]:
    """Egress comes first."""
    return [(each.direction, each.reason.name, each.policies, each.rule) for each in turn if each]
