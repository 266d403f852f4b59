"""Simulates the paths of small clusters: `make sim-paths`. A failed seed prints its history."""

import argparse
import sys

from tests.sim_paths.cluster import Cluster


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=1)
    options, failed = parser.parse_args(), 0
    for seed in range(options.seed, options.seed + options.seeds):
        cluster = Cluster(seed)
        try:
            cluster.run()
        except AssertionError as error:
            failed += 1
            print(*cluster.history, f"seed {seed} at {cluster.clock.now:.1f}: {error}", sep="\n")
    print(f"{failed} of {options.seeds} seeds failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
