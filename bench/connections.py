"""New connections per second, compared between two paths."""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from bench.figures import Row, quartiles
from bench.plugin import BenchError
from bench.throughput import ENDS, PORT, Way, preferred

# The speed of a virtual core changes within a second, so the two of a pair take about 10 ms each.
COUNT = 30
PAIRS_A_ROUND = 20


def compare_connections(
    measure: str, ours: Way, reference: Way, rounds: int, floor: float
) -> list[Row]:
    """See `in_turns`."""
    return [replace(in_turns(measure, ours, reference, rounds, _measuring), floor=floor)]


def in_turns(
    measure: str,
    ours: Way,
    reference: Way,
    rounds: int,
    measuring: Callable[[Way], contextlib.AbstractContextManager[Callable[[], float]]],
) -> Row:
    """The medians, and the median of the ratios of two measurements in a row."""
    mine: list[float] = []
    theirs: list[float] = []
    for _ in range(rounds):
        with measuring(ours) as our_rate, measuring(reference) as their_rate:
            turns = [(mine, our_rate), (theirs, their_rate)]
            for _ in range(PAIRS_A_ROUND):
                for rates, rate in turns:
                    rates.append(rate())
                turns.reverse()
    ratios = [a / b for a, b in zip(mine, theirs, strict=True)]
    first, second = (f"{statistics.median(rates):.0f}/s" for rates in (mine, theirs))
    name, figure = f"{measure} against {reference.name}", statistics.median(ratios)
    return Row(name, first, second, figure, is_at_least=True, spread=quartiles(ratios))


@contextlib.contextmanager
def _measuring(way: Way) -> Iterator[Callable[[], float]]:
    cores, program = os.sched_getaffinity(0), [sys.executable, str(ENDS)]
    with (
        pinned(way.server, max(cores), *program, "accept", way.address, str(PORT)) as server,
        pinned(way.client, min(cores), *program, "connect", way.address, str(PORT)) as client,
    ):

        def rate() -> float:
            print(COUNT, file=client.stdin, flush=True)
            if not (line := client.stdout and client.stdout.readline()):
                raise BenchError(f"{way.name}: the connections failed")
            return float(line)

        if not (server.stdout and server.stdout.readline()):
            raise BenchError(f"{way.name}: the server has exited")
        rate()
        yield rate


@contextlib.contextmanager
def pinned(enter: Sequence[str], core: int, *program: str) -> Iterator[subprocess.Popen[str]]:
    """Runs a program on one core, because the scheduler's choice matters more than the path."""
    command = [*enter, "taskset", "--cpu-list", str(core), *program]
    with preferred():
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
    with process:
        try:
            yield process
        finally:
            process.kill()
