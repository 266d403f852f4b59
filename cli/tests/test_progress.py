"""The line that shows how long a command runs."""

from __future__ import annotations

import io
from collections.abc import Iterator

from weave_cli.console.progress import show


class Ending:
    """A command that ends after a few seconds."""

    def __init__(self, seconds: int) -> None:
        self._waits: Iterator[bool] = iter([False] * seconds + [True])

    def wait(self, timeout: float) -> bool:
        assert timeout == 1
        return next(self._waits)


def test_line_shows_the_seconds_and_is_erased_at_the_end() -> None:
    terminal, seconds = io.StringIO(), iter(range(9))

    show("why", Ending(2), terminal, clock=lambda: next(seconds))

    lines = terminal.getvalue().split("\r\x1b[K")
    assert lines == ["", "weave why: 1 s ...", "weave why: 2 s ...", ""]


def test_fast_command_shows_no_line() -> None:
    terminal = io.StringIO()

    show("why", Ending(0), terminal)

    assert "weave" not in terminal.getvalue()
