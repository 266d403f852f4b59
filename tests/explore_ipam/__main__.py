"""`python -m tests.explore_ipam --minutes 3`: visits the states of small clusters of the real core,
breadth first, until the time is over. Exits with 1 if two peers may give the same address.
"""

from __future__ import annotations

import argparse
import gc
import math
import sys
import time
from functools import partial
from multiprocessing import Pool

from tests.explore_ipam.cluster import Budget
from tests.explore_ipam.search import Outcome, explore

# The number of peers, and the events that may happen. Small scopes leave their time to later ones.
SCOPES = (
    (2, Budget(requests=1, lost_states=1)),
    (2, Budget(requests=1, crashes=1, removals=1, returns=1)),
    (3, Budget(crashes=1, removals=2, claims=3)),
    (4, Budget(crashes=1, removals=1, claims=1)),
    (3, Budget(crashes=1, removals=1, returns=1, claims=1)),
    (3, Budget(requests=1, crashes=1, removals=1)),
    (3, Budget(requests=1, lost_states=1, claims=1)),
    (3, Budget(crashes=1, removals=1, returns=1)),
    (3, Budget(requests=1, crashes=1, removals=1, returns=1, claims=1)),
    (3, Budget(requests=2, crashes=2, removals=2, returns=1, lost_states=1, claims=3)),
)
WORKERS = 2


def run(index: int, until: float) -> Outcome:
    """Explores one scope in its share of the remaining time. All its states live until the process
    ends, so only young objects can be garbage."""
    gc.set_threshold(10_000, 10, 1_000_000)
    turns = math.ceil((len(SCOPES) - index) / WORKERS)
    return explore(*SCOPES[index], (until - time.monotonic()) / turns)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore_ipam", description=__doc__)
    parser.add_argument("--minutes", type=float, default=3.0, help="for all scopes together")
    until = time.monotonic() + 60.0 * parser.parse_args().minutes
    has_failed = False
    with Pool(WORKERS, maxtasksperchild=1) as pool:
        runs = pool.imap(partial(run, until=until), range(len(SCOPES)))
        for (peers, budget), found in zip(SCOPES, runs, strict=True):
            events = ", ".join(f"{name}={n}" for name, n in budget._asdict().items() if n)
            extent = "all of them" if found.is_complete else "not all"
            result = f"{found.states} states ({extent}), depth {found.depth}"
            print(f"{peers} peers, {events}: {result}, {found.cut} with more claims", flush=True)
            if found.fault:
                has_failed = True
                print(f"FAILED: {found.fault} after: {', '.join(found.way)}")
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
