"""`python -m tests.explore_ipam --minutes 3`: visits the states of small clusters of the real core,
breadth first, until the time is over. Before that it leaves a rule out of the core, and must find
an address that two peers give.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import deque
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

import pytest

from tests.explore_ipam.cluster import Budget, Cluster, Step
from tests.sim_ipam.test_planted import claims_wait_for_no_peer

# The number of peers, and the events that may happen.
SCOPES = (
    (2, Budget(requests=1, crashes=1, removals=1, returns=1)),
    (3, Budget(requests=1, crashes=1, removals=1, returns=0)),
    (3, Budget(requests=1, crashes=1, removals=1, returns=1)),
    (2, Budget(requests=1, crashes=0, removals=0, returns=0, lost_states=1)),
    (3, Budget(requests=1, crashes=0, removals=0, returns=0, lost_states=1)),
    (3, Budget(requests=2, crashes=2, removals=2, returns=1)),
)

WORKERS = 2


class Outcome(NamedTuple):
    """The progress of the search. `way` leads to the fault, if there is one."""

    states: int
    depth: int
    is_complete: bool
    fault: str = ""
    way: tuple[Step, ...] = ()


def explore(peers: int, budget: Budget, seconds: float) -> Outcome:
    """Visits all reachable states, those with the fewest steps first."""
    until = time.monotonic() + seconds
    cluster = Cluster(peers)
    first = cluster.first(budget)
    seen: dict[int, tuple[int, Step] | None] = {cluster.key(first): None}
    queue = deque([(first, 0)])
    depth = 0
    while queue:
        world, depth = queue.popleft()
        if time.monotonic() > until:
            return Outcome(len(seen), depth, is_complete=False)
        before = cluster.key(world)
        for step in cluster.steps(world):
            after = cluster.take(world, step)
            key = cluster.key(after)
            if key in seen:
                continue
            seen[key] = before, step
            if fault := cluster.fault(after):
                way = _way(seen, key)
                return Outcome(len(seen), depth + 1, is_complete=False, fault=fault, way=way)
            queue.append((after, depth + 1))
    return Outcome(len(seen), depth, is_complete=True)


def _way(seen: dict[int, tuple[int, Step] | None], key: int) -> tuple[Step, ...]:
    way: list[Step] = []
    while (last := seen[key]) is not None:
        key, step = last
        way.append(step)
    return tuple(reversed(way))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore_ipam", description=__doc__)
    parser.add_argument("--minutes", type=float, default=3.0, help="for all scopes together")
    until = time.monotonic() + 60.0 * parser.parse_args().minutes
    with pytest.MonkeyPatch.context() as patch:
        claims_wait_for_no_peer(patch)
        planted = explore(*SCOPES[1], until - time.monotonic())
    print(f"planted defect: {planted.fault or 'NOT FOUND'}, {planted.states} states")
    for step in planted.way:
        print(f"    {step.what} {step.peer + 1}")
    has_failed = not planted.fault
    share = (until - time.monotonic()) * WORKERS / len(SCOPES)
    with ProcessPoolExecutor(WORKERS) as pool:
        runs = list(pool.map(explore, *zip(*SCOPES, strict=True), [share] * len(SCOPES)))
    for (peers, budget), found in zip(SCOPES, runs, strict=True):
        extent = "all of them" if found.is_complete else "not all"
        print(f"{peers} peers, {budget}: {found.states} states ({extent}), depth {found.depth}")
        if found.fault:
            has_failed = True
            print(f"FAILED: {found.fault}")
            print("\n".join(f"    {step}" for step in found.way))
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
