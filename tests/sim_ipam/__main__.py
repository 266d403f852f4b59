"""`python -m tests.sim_ipam --seed 1 --seeds 200 --ops 1000`: many seeds, a line for each
failure; exits 1 if one fails."""

from __future__ import annotations

import argparse
import gc
import resource
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import chain
from multiprocessing import get_context
from pathlib import Path
from typing import NamedTuple

from tests.sim_ipam.chaos import Chaos
from tests.sim_ipam.journal import Journal
from tests.sim_ipam.record import COMPARED, Record, commit_of

# The number of seeds between two lines of progress.
PROGRESS = 100


class Ended(NamedTuple):
    """The result of one seed: its operations, and the broken invariant. Empty: none broke. `digest`
    is that of the history, or empty.
    """

    seed: int
    counts: dict[str, int]
    fault: str
    log: list[str]
    digest: str


def prepare() -> None:
    """Prepares a process. Nearly all objects of a seed live until its end, so a search for garbage
    before that only costs time.
    """
    gc.freeze()
    gc.disable()


def run(seed: int, operations: int, *, with_digest: bool) -> Ended:
    gc.collect()
    journal = Journal() if with_digest else None
    chaos = Chaos(seed, operations, journal)
    fault, log = "", []
    try:
        chaos.run()
    except Exception as error:  # noqa: BLE001 - whatever breaks a seed is a finding
        log = [*chaos.log, *traceback.format_exc().splitlines()]
        fault = f"{type(error).__name__}: {error}"
    return Ended(seed, chaos.counts, fault, log, journal.digest if journal is not None else "")


def batches(record: Record, seeds: int, *, with_digests: bool) -> Iterator[tuple[range, bool]]:
    """Yields the seeds to run, and whether they need digests. The first ones decide whether the
    others have run before.
    """
    if record.is_kept:
        yield record.rest(min(seeds, COMPARED)), True
        record.join()
    yield record.rest(seeds), with_digests


def summary(
    runs: Iterable[Ended], record: Record, *, verbose: bool, with_digests: bool
) -> tuple[Counter[str], list[int], int]:
    """Runs the seeds and prints each failure at once. Returns the operations, the failed seeds, and
    the number of seeds.
    """
    began, counts, failed, done = time.monotonic(), Counter[str](), list[int](), 0
    for done, ended in enumerate(runs, 1):
        counts.update(ended.counts)
        record.add(ended.seed, ended.fault, ended.digest)
        if with_digests:
            print(f"seed {ended.seed}: history {ended.digest}", flush=True)
        if ended.fault:
            failed.append(ended.seed)
            print(f"seed {ended.seed}: {ended.fault}", flush=True)
            if verbose:
                print("\n".join(ended.log))
        if done % PROGRESS == 0:
            took = time.monotonic() - began
            print(f"{done} seeds, {len(failed)} failed, {took:.0f} s", flush=True)
    record.save()
    return counts, failed, done


def processor_time() -> float:
    """The seconds that all ended child processes have used. A compilation before may be one."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim_ipam", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=200, help="how many seeds")
    parser.add_argument("--ops", type=int, default=1000, help="operations for each seed")
    parser.add_argument("--workers", type=int, default=2, help="processes")
    parser.add_argument("--verbose", action="store_true", help="print what a failing seed did")
    parser.add_argument(
        "--state", type=Path, help="a file that says which seeds have run: they do not run again"
    )
    parser.add_argument(
        "--digests", action="store_true", help="print a digest of each history, to compare cores"
    )
    options = parser.parse_args()
    began, used_before = time.monotonic(), processor_time()
    commit = commit_of() if options.state is not None else ""
    record = Record(options.state, commit, options.ops, options.seed)
    with ProcessPoolExecutor(options.workers, get_context("fork"), initializer=prepare) as pool:
        runs = chain.from_iterable(
            pool.map(partial(run, operations=options.ops, with_digest=with_digest), seeds)
            for seeds, with_digest in batches(record, options.seeds, with_digests=options.digests)
        )
        counts, failed, seeds = summary(
            runs, record, verbose=options.verbose, with_digests=options.digests
        )
    elapsed = time.monotonic() - began
    used = processor_time() - used_before
    print(", ".join(f"{what}: {count}" for what, count in sorted(counts.items())))
    if options.state is not None:
        total = record.series
        versions = ", ".join(f"{count} with {core}" for core, count in total.versions.items())
        print(f"{options.state}: {total.done} seeds ({versions}), {len(total.failed)} failed")
    print(
        f"sim-ipam: {seeds} seeds x {options.ops} operations in {elapsed:.0f} s"
        f" ({used / max(seeds, 1):.2f} s of CPU time for each),"
        f" failed: {failed or 'none'}"
    )
    for seed in failed:
        print(f"replay: make sim-ipam SEED={seed} SEEDS=1 OPS={options.ops} ARGS=--verbose")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
