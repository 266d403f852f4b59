"""Measures one real agent among simulated nodes. Needs root, etcd and kube-apiserver."""

from __future__ import annotations

import argparse
import os
import sys
from itertools import pairwise

from bench.scale.members import MAX_MEMBERS
from bench.scale.trial import JOINS, Figures, measure
from weave_lab import LabError

_SIZES = range(5, MAX_MEMBERS - JOINS)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.scale", description=__doc__)
    parser.add_argument("nodes", type=int, nargs="*", default=[50, 500, 5000])
    parser.add_argument("--idle", type=float, default=60, help="seconds in which idle CPU counts")
    options = parser.parse_args()
    if options.idle <= 0 or any(size not in _SIZES for size in options.nodes):
        parser.error(f"a cluster has {_SIZES[0]} to {_SIZES[-1]} nodes, and --idle is above 0")
    results: dict[int, Figures] = {}
    for size in options.nodes:
        try:
            results[size] = measure(f"scale-{os.getpid()}", size, options.idle)
        except LabError as error:
            sys.exit(f"{size} nodes: {error}")
        for title, shares in results[size].items():
            parts = ", ".join(f"{name} {share:.1f}".strip() for name, share in shares.items())
            print(f"{size} nodes, {title}: {parts}", flush=True)
    print(f"\n| measure | {' | '.join(f'{size:,} nodes' for size in results)} | ratios |")
    print("|---" * (len(results) + 2) + "|")
    for title in results[options.nodes[0]]:
        sums = [sum(figures[title].values()) for figures in results.values()]
        ratios = ", ".join(f"{b / a:.1f}" if a > 0 else "-" for a, b in pairwise(sums))
        print(f"| {title} | {' | '.join(f'{each:,.1f}' for each in sums)} | {ratios} |")


if __name__ == "__main__":
    main()
