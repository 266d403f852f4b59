"""Visits the states of one scope, breadth first."""

from __future__ import annotations

import time
from collections import deque
from typing import NamedTuple

from tests.explore_ipam.cluster import Budget, Cluster, World

# The search ends here, because it keeps all states in memory.
MAX_STATES = 6_000_000


class Outcome(NamedTuple):
    """The progress of the search. `way` has the events before the fault, if there is one."""

    states: int
    depth: int
    # The number of states that the search did not continue, because of `Budget.claims`.
    cut: int
    is_complete: bool
    fault: str = ""
    way: tuple[str, ...] = ()


def explore(peers: int, budget: Budget, seconds: float) -> Outcome:
    """Visits the states within the budget, those with the fewest steps first."""
    until = time.monotonic() + seconds
    cluster = Cluster(peers)
    first = cluster.first(budget)
    # The state before each state.
    seen: dict[World, World | None] = {first: None}
    queue = deque([(first, 0)])
    depth = cut = 0
    while queue and len(seen) < MAX_STATES and time.monotonic() < until:
        world, depth = queue.popleft()
        for _, _, after in cluster.steps(world):
            if after in seen:
                continue
            seen[after] = world
            if fault := cluster.fault(after):
                way = _way(cluster, seen, after)
                return Outcome(len(seen), depth + 1, cut, is_complete=False, fault=fault, way=way)
            if cluster.has_too_many_claims(after):
                cut += 1
            else:
                queue.append((after, depth + 1))
    return Outcome(len(seen), depth, cut, is_complete=not queue)


def _way(cluster: Cluster, seen: dict[World, World | None], world: World) -> tuple[str, ...]:
    way: list[str] = []
    while (before := seen[world]) is not None:
        what, peer, _ = next(step for step in cluster.steps(before) if step[2] == world)
        way.append(f"{what} {peer + 1}")
        world = before
    return tuple(reversed(way))
