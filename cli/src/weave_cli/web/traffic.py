"""Counts connections by minute, for the last hour."""

from __future__ import annotations

import itertools
import sys
from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import dataclass

from weave_cli.policies.flows import place
from weave_client import End, Flow

MINUTES = 60
# More kinds of connections in one minute are counted by namespace only.
MAX_KINDS = 200
_MINUTE_S = 60
# An answer with more rows would be of no use to people.
_MAX_ROWS = 1000


@dataclass(frozen=True, slots=True)
class Kind:
    """Connections with equal ends."""

    # Namespaces, "(nodes)" or "(outside)".
    source_group: str
    destination_group: str
    is_blocked: bool
    # "shop/web". Empty if there were too many kinds.
    source: str = ""
    # "shop/db:5432".
    destination: str = ""
    protocol: str = ""
    reasons: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Row:
    """How many connections of a kind there were."""

    kind: Kind
    connections: int


@dataclass(frozen=True, slots=True)
class Minute:
    """How many connections there were in one minute."""

    start_s: int
    passed: int
    blocked: int


class Traffic:
    """New and blocked connections, by minute."""

    def __init__(self) -> None:
        # The start of each minute, the oldest first.
        self._minutes: deque[tuple[int, Counter[Kind]]] = deque(maxlen=MINUTES)

    def add(self, flows: Iterable[Flow], time_s: float) -> None:
        """Counts flows that have just been noticed."""
        minute = int(time_s) // _MINUTE_S * _MINUTE_S
        if not self._minutes or self._minutes[-1][0] != minute:
            self._minutes.append((minute, Counter()))
        counts = self._minutes[-1][1]
        for flow in flows:
            kind = _kind(flow)
            if kind not in counts and len(counts) >= MAX_KINDS:
                kind = Kind(kind.source_group, kind.destination_group, kind.is_blocked)
            counts[kind] += flow.connections

    def rows(self, start_s: float, end_s: float) -> list[Row]:
        """The connections of all minutes that touch this time. The most frequent come first."""
        whole: Counter[Kind] = Counter()
        for minute, counts in self._minutes:
            if start_s - _MINUTE_S < minute <= end_s:
                whole.update(counts)
        return [Row(*each) for each in itertools.islice(whole.most_common(), _MAX_ROWS)]

    def minutes(self) -> list[Minute]:
        """The sums of the last hour, the oldest first. Minutes without connections are missing."""
        found = []
        for start, counts in self._minutes:
            blocked = sum(number for kind, number in counts.items() if kind.is_blocked)
            found.append(Minute(start, counts.total() - blocked, blocked))
        return found


def _kind(flow: Flow) -> Kind:
    return Kind(
        source_group=_group(flow.source),
        destination_group=_group(flow.destination),
        is_blocked=flow.state == "blocked",
        source=flow.source.name or flow.source.address,
        destination=place(flow.destination),
        protocol=flow.protocol,
        # The same few sentences belong to most connections.
        reasons=tuple(map(sys.intern, flow.reasons)),
    )


def _group(end: End) -> str:
    if end.name.startswith("node "):
        return "(nodes)"
    return end.name.partition("/")[0] if "/" in end.name else "(outside)"
