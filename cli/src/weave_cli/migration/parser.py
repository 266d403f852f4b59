"""The words of `weave migration`."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

from weave_cli.console.completion import offer_files
from weave_cli.console.verbs import add_verb
from weave_client import Node


def add_migration(verbs: Any) -> Any:
    """Adds `weave migration`, and returns its questions. `kubectl weave` adds `switch`."""
    parser = verbs.add_parser(
        "migration", help="move a running cluster from Calico, Canal, flannel, k3s or Weave Net"
    )
    questions = parser.add_subparsers(required=True, dest="question", metavar="QUESTION")
    check = add_verb(
        questions,
        "check",
        _run,
        "print the chart values for this cluster, and its traps as comments; changes nothing. "
        "Exit status 0: no STOP, 1: something must change first, 2: no answer",
    )
    check.add_argument("--range", default="", metavar="CIDR", help="the new pod CIDR")
    check.add_argument(
        "--from", dest="old", default="", metavar="CIDR", help="the old pod CIDR, if it is misread"
    )
    output = check.add_argument(
        "-o", "--output", type=Path, metavar="FILE", help="also write it there, if it has no STOP"
    )
    offer_files(output)
    status = add_verb(
        questions, "status", _run, "list the old pods of each node, and the next step"
    )
    for each in (check, status):
        each.add_argument("--kubeconfig", default="", metavar="FILE", help="as for kubectl")
        each.add_argument("--context", default="", metavar="NAME", help="as for kubectl")
    return questions


def _run(_: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    # Its imports would slow down all other commands.
    from weave_cli.migration.command import run

    return run(arguments)
