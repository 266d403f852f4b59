"""Formats values for the terminal."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Iterator, Sequence

from weave_model.text import printable as printable  # noqa: PLC0414 - exported again

_LABEL_WIDTH = 15


def field(label: str, value: object) -> str:
    """A line of `weave status`, with the colons below each other."""
    return f"{label:>{_LABEL_WIDTH}}: {printable(value)}"


def peer(name: str, nickname: str) -> str:
    """`7a:9f:c0:d4:b8:39(node1)`."""
    return printable(f"{name}({nickname})")


def rtt(seconds: float) -> str:
    """A round-trip time in milliseconds, or in seconds from one second on."""
    return f"{seconds * 1e3:.1f}ms" if seconds < 1 else f"{seconds:.1f}s"


def size(octets: int) -> str:
    """`999B`, `1.5kB`, `12.0MB`."""
    if octets < 1000:
        return f"{octets}B"
    power = min((len(str(octets)) - 1) // 3, 5)
    if power < 5 and round(octets / 1000**power, 1) == 1000:
        power += 1
    return f"{octets / 1000**power:.1f}{'kMGTP'[power - 1]}B"


def moment(unix_s: float) -> str:
    """`2024-03-05 04:11:09 UTC`."""
    when = dt.datetime.fromtimestamp(unix_s, dt.UTC)
    return when.strftime("%Y-%m-%d %H:%M:%S UTC")


def counted(parts: list[tuple[int, str]]) -> str:
    """`2 established, 1 retrying`. Zeros are left out."""
    return ", ".join(f"{number} {name}" for number, name in parts if number)


class Columns:
    """Aligns the cells of rows that are printed part by part. A column only becomes wider."""

    def __init__(self) -> None:
        self._widths: list[int] = []

    def lines(self, rows: Iterable[Sequence[str]]) -> Iterator[str]:
        """The next rows. All have the same number of cells."""
        cells = [[printable(cell) for cell in row] for row in rows]
        for row in cells:
            self._widths = list(
                map(max, map(len, row), self._widths or map(len, row), strict=False)
            )
        for row in cells:
            yield "  ".join(map(str.ljust, row, self._widths, strict=False)).rstrip()
