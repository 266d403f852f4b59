"""Runs one command that only reads, as a remote client of a node."""

from __future__ import annotations

import argparse
import ipaddress
from collections.abc import Sequence

from weave_cli.console import terminal
from weave_cli.console.failure import Failure, Unusable
from weave_cli.diagnosis.why import passing
from weave_cli.diagnosis.why.ends import Ends
from weave_cli.parsers.parser import make_parser
from weave_cli.sources.answers import ask
from weave_cli.viewer.messages import Question
from weave_cli.web.access import Access
from weave_client import Node, ServiceError
from weave_model.prefix import Prefix

# The nodes refuse every change. Other commands are left out because they use local files.
_COMMANDS = (
    *("status", "report", "why", "flows"),
    *("policy explain", "policy drops", "policy staged", "policy dry-run"),
)


def answer(question: Question, certificates: str) -> int:
    """Prints as `weave` does, and returns its exit status."""
    try:
        arguments = _parse(question.words)
        with _access(question.host, certificates).node() as node:
            run = _why if arguments.command == "why" else arguments.run
            text, status = run(node, arguments)
    except (Failure, ServiceError) as error:
        terminal.warn(f"ERROR: {error}")
        return error.exit_status if isinstance(error, Failure) else 1
    if text:
        terminal.say(text)
    return status


def _parse(words: Sequence[str]) -> argparse.Namespace:
    try:
        arguments = make_parser()[0].parse_args(words)
    except SystemExit as end:
        raise Unusable("the viewer does not know this question") from end
    command = arguments.prog.removeprefix("weave ")
    if command not in _COMMANDS:
        raise Unusable(f"`{command}` needs pods/exec: the viewer only reads")
    if command == "why" and arguments.live:
        raise Unusable("--live needs pods/exec: the viewer sends no packet to a program")
    if command == "policy dry-run" and [*arguments.file, *arguments.filename] != ["-"]:
        raise Unusable("the viewer reads policies only from the standard input")
    return arguments


def _access(host: str, certificates: str) -> Access:
    try:
        address = ipaddress.ip_address(host)
        return Access.remote(f"[{address}]" if address.version == 6 else host, certificates)
    except (ValueError, OSError) as error:
        raise Unusable(f"the viewer cannot ask the node: {error}") from error


def _why(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """The node of an end runs the command, as for another node. Only there can it trace packets."""
    answers = ask(node, "gossip", "ipam", "router")
    if answers.gossip is None:
        raise Unusable(answers.problems["gossip"])
    ends = arguments.source, arguments.destination
    peer = _peer_of(Ends(answers, ()), ends) or answers.gossip.name
    told = passing.ask(node, peer, *ends, arguments.port)
    if told is None:
        raise Unusable("the container weave of the node does not answer the viewer")
    if told.status not in (0, 1):
        raise Unusable(told.text)
    return told.text, told.status


def _peer_of(ends: Ends, words: Sequence[str]) -> str:
    """The peer of the first end that has one. Empty for a name, whose node the plugin chose."""
    for word in (each for each in words if each != "outside"):
        try:
            address = Prefix.parse(str(ipaddress.ip_address(word)))
        except ValueError:
            break
        if peer := ends.find(address).peer:
            return peer
    return ""
