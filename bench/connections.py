"""New connections per second, compared between two paths."""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace

from bench.figures import Row, quartiles
from bench.plugin import BenchError
from bench.throughput import ENDS, PORT, TIMEOUT_S, Way, preferred

# Each takes a port of the client for a minute.
COUNT = 500
PAIRS_A_ROUND = 4


def compare_connections(
    measure: str, ours: Way, reference: Way, rounds: int, floor: float
) -> list[Row]:
    """See `compare_rates`."""
    row = compare_rates(measure, ours, reference, PAIRS_A_ROUND * rounds, _rate)
    return [replace(row, floor=floor)]


def compare_rates(
    measure: str, ours: Way, reference: Way, pairs: int, rate: Callable[[Way], float]
) -> Row:
    """The medians, and the median of the ratios of two measurements in a row."""
    rates: dict[str, list[float]] = {ours.name: [], reference.name: []}
    for number in range(pairs):
        for way in (ours, reference) if number % 2 else (reference, ours):
            rates[way.name].append(rate(way))
    ratios = [a / b for a, b in zip(rates[ours.name], rates[reference.name], strict=True)]
    mine, theirs = (f"{statistics.median(rates[way.name]):.0f}/s" for way in (ours, reference))
    name = f"{measure} against {reference.name}"
    figure = statistics.median(ratios)
    return Row(name, mine, theirs, figure, is_at_least=True, spread=quartiles(ratios))


def _rate(way: Way) -> float:
    cores = os.sched_getaffinity(0)
    accepting = _end(way.server, "accept", way.address, max(cores))
    try:
        assert accepting.stdout
        if not accepting.stdout.readline():
            raise BenchError(f"{way.name}: the server has exited")
        connecting = _end(way.client, "connect", way.address, min(cores))
        output, _ = connecting.communicate(timeout=2 * TIMEOUT_S)
        if not output:
            raise BenchError(f"{way.name}: the connections failed")
        return float(output)
    finally:
        accepting.kill()
        accepting.communicate()


def _end(enter: Sequence[str], role: str, address: str, core: int) -> subprocess.Popen[str]:
    """Pinned, because the scheduler's choice of cores matters more than the path."""
    program = [sys.executable, str(ENDS), role, address, str(PORT), str(COUNT)]
    with preferred():
        command = [*enter, "taskset", "--cpu-list", str(core), *program]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
