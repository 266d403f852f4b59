"""The parts of `weave status`, by name."""

from __future__ import annotations

import argparse

from weave_cli.actions import encryption, host
from weave_cli.console import retired
from weave_cli.diagnosis import egress
from weave_cli.diagnosis.status import fast_path, lists, multicast, status
from weave_cli.sources.answers import ask
from weave_client import Node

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
    if (arguments.what or "") not in PARTS:
        retired.refuse_options("status", [arguments.what])
    render, services = PARTS[arguments.what or ""]
    answers = ask(node, *services)
    if getattr(arguments, "output", "") == "json":
        from weave_cli.diagnosis.status.status_json import as_json

        return as_json(node, answers, arguments.what), int(bool(answers.problems))
    if arguments.what == "dns":
        return host.dns_status(node)
    text = render(answers) if render else multicast.status(node, answers)
    # With empty lines around it, as in Weave Net.
    return (f"\n{text}\n" if not arguments.what else text), int(bool(answers.problems))
