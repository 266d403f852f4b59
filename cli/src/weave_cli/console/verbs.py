"""Adds a command to a parser."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import Any

from weave_cli.console.failure import Unusable
from weave_cli.console.progress import with_progress
from weave_client import Node


def add_verb(
    verbs: Any,
    name: str,
    run: Callable[[Node, argparse.Namespace], tuple[str, int]],
    text: str,
    *,
    is_long: bool = False,
) -> argparse.ArgumentParser:
    """Adds a command and its help. `run` returns the text to print, and the exit status.

    A long command shows its progress. It prints nothing itself.
    """
    parser: argparse.ArgumentParser = verbs.add_parser(name, help=text, description=text)
    parser.set_defaults(run=with_progress(name, run) if is_long else run, prog=parser.prog)
    return parser


def add_help(parser: argparse.ArgumentParser, verbs: Any) -> None:
    """Adds `help [COMMAND...]`."""

    def run(_: Node, arguments: argparse.Namespace) -> tuple[str, int]:
        found = parser
        for word in arguments.words:
            # argparse has no public way to the commands of a parser.
            choices = (action.choices for action in found._actions)  # noqa: SLF001
            below = next((each for each in choices if isinstance(each, dict)), {})
            if word not in below:
                raise Unusable(f"{found.prog} {word}: unknown command; see `{found.prog} --help`")
            found = below[word]
        return found.format_help().rstrip("\n"), 0

    added = add_verb(verbs, "help", run, "list the commands, or describe one")
    added.add_argument("words", nargs="*", metavar="COMMAND")
