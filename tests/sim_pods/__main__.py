"""Simulates the pods in force: `make sim-pods`. A single seed that fails prints its history."""

import argparse
import sys
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from tests.sim_pods.cluster import Cluster


def failure(seed):
    """The history of a seed that fails, with the cause at its end. Empty: it passes."""
    cluster = Cluster(seed)
    try:
        cluster.run()
    except AssertionError as error:
        return [*cluster.history, f"seed {seed} at {cluster.now}: {error}"]
    return []


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--workers", type=int, default=1)
    options, failed = parser.parse_args(), 0
    with ProcessPoolExecutor(options.workers, get_context("fork")) as pool:
        for lines in filter(
            None, pool.map(failure, range(options.seed, options.seed + options.seeds))
        ):
            failed += 1
            print(*(lines if options.seeds == 1 else lines[-1:]), sep="\n")
    print(f"{failed} of {options.seeds} seeds failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
