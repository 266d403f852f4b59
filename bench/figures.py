"""Figures, and the table that shows them."""

from __future__ import annotations

import argparse
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

# By this share a figure may be worse than that of a former release.
RELEASE_TOLERANCE = 0.03


@dataclass(frozen=True, slots=True)
class Row:
    """One measurement. `floor` is the worst figure that is no regression.

    Only ratios within one run and counts have one, because times and memory depend on the machine.
    """

    measure: str
    ours: str
    reference: str
    figure: float
    floor: float | None = None
    is_at_least: bool = False
    unit: str = ""
    # The lower and the upper quartile of the ratios whose median is `figure`.
    spread: tuple[float, float] | None = None

    @property
    def is_met(self) -> bool:
        """Whether the figure is no worse than its floor, or there is none."""
        if self.floor is None:
            return True
        return self.figure >= self.floor if self.is_at_least else self.figure <= self.floor

    @property
    def verdict(self) -> str:
        """The text for the last column."""
        return "-" if self.floor is None else "met" if self.is_met else "missed"


def percentile(values: Sequence[float], percent: float) -> float:
    """The value below which `percent` of the values lie (nearest rank)."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * percent / 100))]


def quartiles(values: Sequence[float]) -> tuple[float, float]:
    """The bounds of the middle half."""
    return percentile(values, 25), percentile(values, 75)


def ms(seconds: float) -> str:
    """Seconds as a text in milliseconds."""
    return f"{seconds * 1000:.1f} ms"


def command_line(program: str, description: str | None) -> argparse.ArgumentParser:
    """A parser with the option that all benchmarks have."""
    parser = argparse.ArgumentParser(prog=program, description=description)
    parser.add_argument(
        "--check", action="store_true", help="fail if a figure is worse than its regression floor"
    )
    return parser


def exit_status(rows: Sequence[Row], *, check: bool) -> int:
    """2: a row has no figure. 1: the check has found a regression."""
    if not all(math.isfinite(row.figure) for row in rows):
        return 2
    return int(check and not all(row.is_met for row in rows))


def markdown(rows: Sequence[Row], *, check: bool) -> str:
    """The table as Markdown. `check` adds the floors."""
    lines = [["measure", "weave-net", "reference", "figure", "floor", "verdict"], ["---"] * 6]
    for row in rows:
        sign = ">=" if row.is_at_least else "<="
        floor = "-" if row.floor is None else f"{sign} {row.floor:g}{row.unit}"
        figure = f"{row.figure:.3g}{row.unit}"
        figure += " ({:.2f} to {:.2f})".format(*row.spread) if row.spread else ""
        lines.append([row.measure, row.ours, row.reference or "-", figure, floor, row.verdict])
    return "\n".join(f"| {' | '.join(cells if check else cells[:-2])} |" for cells in lines)


def within_tolerance(row: Row, *, is_rate: bool) -> Row:
    """Gives a ratio against a former release its floor. A rate may fall, and a cost may rise."""
    floor = 1 - RELEASE_TOLERANCE if is_rate else 1 + RELEASE_TOLERANCE
    return replace(row, floor=floor, is_at_least=is_rate)
