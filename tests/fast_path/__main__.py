"""`python -m tests.fast_path --packets 100000`: compares the fast path with the normal path."""

from __future__ import annotations

import argparse
import sys

from tests.fast_path.comparison import Outcome, compare_leased, compare_many, compare_random
from tests.fast_path.site import site

_AT_ONCE = 10_000


def main() -> int:
    """Returns 1 if packets arrive in another way, and prints them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--packets", type=int, default=100_000, help="random packets")
    parser.add_argument("--connections", type=int, default=10_000, help="connections at once")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with site() as made:
        is_same = _tell(
            f"{options.connections:,} connections",
            compare_many(made, options.seed, options.connections),
        )
        for start in range(0, options.packets, _AT_ONCE):
            seed, count = options.seed + start, min(_AT_ONCE, options.packets - start)
            is_same &= _tell(f"seed {seed}", compare_random(made, seed, count))
            is_same &= _tell(f"seed {seed}, not stored", compare_leased(made, seed, count))
    return 0 if is_same else 1


def _tell(name: str, found: Outcome) -> bool:
    """Returns whether all packets arrived in the same way."""
    print(
        f"{name}: {found.sent:,} packets sent, {found.arrived:,} arrived;",
        f"fast path: {found.handled:,} sent on, {found.learned:,} connections stored;",
        f"outer leases: {found.wrapped:,} wrapped, {found.unwrapped:,} unwrapped",
        flush=True,
    )
    for path, frames in (("fast", found.only_fast), ("normal", found.only_normal)):
        for each in frames[:10]:
            print(f"arrives only on the {path} path, {len(each)} bytes: {each[:90].hex()}")
    if found.unseen:
        print(f"the rules have missed {found.unseen:,} packets")
    return not (found.only_fast or found.only_normal or found.unseen)


if __name__ == "__main__":
    sys.exit(main())
