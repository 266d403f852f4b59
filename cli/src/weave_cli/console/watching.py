"""Repeats a command that shows a state, with `--watch`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable

from weave_cli.console import reader, terminal
from weave_client import Node

# Run by `weave COMMAND`: the text to print, and the exit status.
Run = Callable[[Node, argparse.Namespace], tuple[str, int]]

_PERIOD_S = 2.0
# Moves the cursor to the top left corner, and clears the screen.
_CLEAR = "\x1b[H\x1b[2J"


def offer(parser: argparse.ArgumentParser, run: Run) -> None:
    """Adds `--watch` to a command that runs `run`."""

    def run_or_watch(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
        return _watch(node, arguments, run) if arguments.watch else run(node, arguments)

    parser.set_defaults(run=run_or_watch)
    parser.add_argument(
        "-w", "--watch", action="store_true", help="print again after each change, until Ctrl-C"
    )


def _watch(node: Node, arguments: argparse.Namespace, run: Run) -> tuple[str, int]:
    shown, before = "", _CLEAR if sys.stdout.isatty() else ""
    while True:
        text, _ = run(node, arguments)
        if text != shown:
            sys.stdout.write(before)
            terminal.say(text)
            shown = text
        if reader.ends_within(_PERIOD_S):
            return "", 0
