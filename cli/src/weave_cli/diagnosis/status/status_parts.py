"""The parts of `weave status`, by name."""

from __future__ import annotations

import argparse

from weave_cli.actions import encryption
from weave_cli.console import retired
from weave_cli.diagnosis import egress
from weave_cli.diagnosis.status import fast_path, lists, multicast, status
from weave_cli.sources.answers import Answers, ask
from weave_client import Node
lazy from weave_cli.actions import host

# What `weave status` and its sub-commands show, and the services that they ask.
PARTS = {
    "": (status.summary, ("gossip", "ipam", "router", "cni")),
    "connections": (lists.connections, ("gossip", "router")),
    "peers": (lists.peers, ("gossip",)),
    "targets": (lists.targets, ("gossip",)),
    "ipam": (lists.ipam, ("ipam",)),
    "paths": (lists.paths, ("router", "gossip")),
    "encryption": (encryption.encryption, ("router", "gossip")),
    "fastpath": (fast_path.fast_path, ("router",)),
    "egress": (egress.status, ("router", "gossip")),
    # They have questions of their own.
    "multicast": (None, ("gossip",)),
    "dns": (None, ("gossip",)),
}


def show_status(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """Shows the part that the user named, or the summary."""
    answers = ask(node, *services_of(arguments.what or ""))
    if getattr(arguments, "output", "") == "json":
        from weave_cli.diagnosis.status.status_json import as_json

        return as_json(node, answers, arguments.what), int(bool(answers.problems))
    return show_part(node, answers, arguments.what or "")


def services_of(part: str) -> tuple[str, ...]:
    """Returns the services whose status a part needs. Raises Failure for an unknown part."""
    if part not in PARTS:
        retired.refuse_options("status", [part])
    return PARTS[part][1]


def show_part(node: Node, answers: Answers, part: str) -> tuple[str, int]:
    """Returns the text and the exit status."""
    if part == "dns":
        return host.dns_status(node)
    render = PARTS[part][0]
    text = render(answers) if render else multicast.status(node, answers)
    # With empty lines around it, as in Weave Net.
    return (text if part else f"\n{text}\n"), int(bool(answers.problems))
