"""Shows at a terminal how long a command runs."""

from __future__ import annotations

import argparse
import sys
import threading
import time
from collections.abc import Callable
from typing import Protocol, TextIO

from weave_client import Node

# Most commands are faster, and show nothing.
_PERIOD_S = 1.0
_ERASE = "\r\x1b[K"

Run = Callable[[Node, argparse.Namespace], tuple[str, int]]


class Done(Protocol):
    """A threading.Event, as far as it is needed here."""

    def wait(self, timeout: float) -> bool:
        """Whether the command has ended."""


def with_progress(name: str, run: Run) -> Run:
    """The same command. Its text must come at its end, or the line of progress would be in it."""

    def run_shown(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
        if not sys.stderr.isatty():
            return run(node, arguments)
        done = threading.Event()
        showing = threading.Thread(target=show, args=(name, done, sys.stderr), daemon=True)
        showing.start()
        try:
            return run(node, arguments)
        finally:
            done.set()
            showing.join()

    return run_shown


def show(
    name: str, done: Done, terminal: TextIO, clock: Callable[[], float] = time.monotonic
) -> None:
    """Rewrites one line each second until the command has ended, and then erases it."""
    begin = clock()
    while not done.wait(_PERIOD_S):
        terminal.write(f"{_ERASE}weave {name}: {clock() - begin:.0f} s ...")
        terminal.flush()
    terminal.write(_ERASE)
    terminal.flush()
