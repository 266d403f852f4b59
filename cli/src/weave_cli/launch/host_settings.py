"""The settings of the host that the router has found in its way."""

from __future__ import annotations

import time

from weave_cli.console import terminal
from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.sources.answers import ask
from weave_client import Node

_KINDS = "network-manager", "reverse-path-filter"
# The router needs about four seconds, unless it waits for an address of the host.
_EXAMINATION_S = 15.0


def report(node: Node) -> None:
    """Prints them, each with the file to write."""
    deadline = time.monotonic() + _EXAMINATION_S
    while (answers := ask(node, "router", brief=("router",))).router:
        if not answers.router.examines_host:
            break
        if time.monotonic() > deadline:
            terminal.warn("WARNING: the host's settings are not checked yet; see `weave status`")
            break
        time.sleep(0.2)
    for each in problem_list(answers):
        if each.kind in _KINDS:
            terminal.warn(f"WARNING: {each.cause}")
