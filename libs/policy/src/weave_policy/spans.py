"""Sets of integers, such as addresses and ports, as the sorted edges of their spans.

A span has its start, and ends before its end. An exception adds at most two edges, whereas it can
split a CIDR block into 128 others.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator

Edges = tuple[int, ...]


def joined(spans: Iterable[tuple[int, int]]) -> Edges:
    """Returns the numbers that are in any of the spans."""
    edges: list[int] = []
    for start, end in sorted(spans):
        if not edges or start > edges[-1]:
            edges += start, end
        elif end > edges[-1]:
            edges[-1] = end
    return tuple(edges)


def without(edges: Edges, holes: Edges) -> Edges:
    """Returns the numbers of `edges` that are not in `holes`."""
    if not holes:
        return edges
    rest: list[int] = []
    for edge in sorted((*edges, *holes)):
        if (has(edges, edge) and not has(holes, edge)) != len(rest) % 2:
            rest.append(edge)
    return tuple(rest)


def has(edges: Edges, number: int) -> bool:
    """Tells whether a span has the number."""
    return bisect_right(edges, number) % 2 == 1


def covers(edges: Edges, start: int, end: int) -> bool:
    """Tells whether one span has all numbers from `start` to before `end`."""
    at = bisect_right(edges, start)
    return at % 2 == 1 and end <= edges[at]


def pairs(edges: Edges) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each span."""
    return zip(edges[::2], edges[1::2], strict=True)
