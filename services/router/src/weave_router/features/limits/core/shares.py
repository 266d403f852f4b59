"""Decides what happens when the table of tracked connections fills up.

All pods and the node share one table, and a pod may use all space up to the limit. There, each
step is taken only if those before it are not enough, and begins with the pods that have the most:

1. Entries of closed connections go, the older ones first.
2. Entries go that the kernel itself would give up: single exchanges, then unanswered packets.
3. Pods may open no connections.

No live connection ends. Only a pod that has opened the connections is held back. Entries without a
pod stay.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from math import ceil

from weave_router.core.rules.census import NO_POD, Census, Holder, Stage

# Parts of the table. Steps 1 and 2 free this much below the limit, so that rounds are rare. Step 3
# takes the pods that would have to give up half of that.
MARGIN = 0.2
# What each address can always keep, and the most that it can keep because others have more.
FLOOR, HIGHEST_FLOOR = 1 / 64, 1 / 4


# The stages that go, each with what an address keeps. A recent entry may still get its answer.
_STEPS = (
    ([Stage.FORGOTTEN, Stage.CLOSED], 0.0),
    ([Stage.EXCHANGED, Stage.UNANSWERED], FLOOR),
    ([Stage.RECENT], HIGHEST_FLOOR),
)


@dataclass(frozen=True, slots=True)
class Relief:
    """The entries to remove, the pods to hold back, and who has the most entries."""

    removed: Census
    held_back: frozenset[bytes]
    largest: Holder


def is_crowded(used: int, capacity: int, limit: float) -> bool:
    """Whether the first step is due. `limit` is a part of the table; 0: there is none."""
    return used >= limit * capacity > 0


def is_critical(used: int, capacity: int, limit: float) -> bool:
    """Whether the table is halfway from the limit to full."""
    return is_crowded(used, capacity, (1 + limit) / 2)


def relief(census: Census, capacity: int, limit: float, *, is_overrun: bool = False) -> Relief:
    """`is_overrun`: entries come faster than they are removed, so all count as if they stayed."""
    entries, removed = Counter(census), Counter[tuple[Holder, Stage]]()
    for stages, floor in _STEPS:
        used = entries.total() - removed.total()
        if is_crowded(used, capacity, limit):
            counts = _totals({key: n for key, n in entries.items() if key[1] in stages})
            counts.pop(NO_POD, None)
            wanted = used - (limit - MARGIN) * capacity
            for holder, count in _excess(counts, wanted, floor * capacity).items():
                removed += _take(entries, holder, count, stages)
    left, all_ = _totals(entries - removed), _totals(entries)
    judged = all_ if is_overrun else left
    is_short = is_crowded(judged.total(), capacity, limit)
    held = _causes(judged, capacity, limit - MARGIN / 2) if is_short else {}
    largest = max(all_, key=all_.__getitem__, default=NO_POD)
    return Relief(removed, frozenset(holder.address for holder in held), largest)


def soon_held_back(census: Census, capacity: int, limit: float) -> frozenset[bytes]:
    """The pods to hold back when the table has grown to the limit in these proportions."""
    factor = limit * capacity / max(1, sum(census.values()))
    return relief({key: ceil(n * factor) for key, n in census.items()}, capacity, limit).held_back


def _totals(census: Census) -> Counter[Holder]:
    totals = Counter[Holder]()
    for (holder, _), count in census.items():
        totals[holder] += count
    return totals


def _take(
    census: Census, holder: Holder, count: int, stages: list[Stage]
) -> Counter[tuple[Holder, Stage]]:
    taken = Counter[tuple[Holder, Stage]]()
    for stage in stages:
        taken[holder, stage] = min(count - taken.total(), census.get((holder, stage), 0))
    return taken


def _causes(totals: Counter[Holder], capacity: int, kept: float) -> dict[Holder, int]:
    """The excess of pods. If clients outside or the node fill the table, modest pods have none."""
    opened = {holder: count for holder, count in totals.items() if holder.has_opened}
    others = totals.total() - sum(opened.values())
    floor = min(max(others, FLOOR * capacity), HIGHEST_FLOOR * capacity)
    return _excess(opened, totals.total() - kept * capacity, floor)


def _excess(counts: Mapping[Holder, int], wanted: float, floor: float) -> dict[Holder, int]:
    """Reduces the largest to a common level, so that `wanted` entries go."""
    level = max(_level(counts, round(wanted)), ceil(floor))
    return {holder: count - level for holder, count in counts.items() if count > level}


def _level(counts: Mapping[Holder, int], wanted: int) -> int:
    ordered = sorted(counts.values(), reverse=True)
    for number, (count, following) in enumerate(pairwise([*ordered, 0]), 1):
        step = number * (count - following)
        if step >= wanted:
            return count - ceil(wanted / number)
        wanted -= step
    return 0
