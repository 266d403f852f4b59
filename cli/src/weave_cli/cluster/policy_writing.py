"""The words of `kubectl weave policy suggest` and `policy allow`."""

from __future__ import annotations

import argparse
import ipaddress
from collections.abc import Callable
from typing import Any

from weave_cli.policies.record.listing import duration
lazy from weave_cli.cluster.allowing import allow
lazy from weave_cli.cluster.suggesting import suggestions
lazy from weave_cli.policies.suggest.policies import Block


def add_policy_writing(verb: Callable[..., Any]) -> None:
    """`verb` adds a command, and returns the function that adds an argument."""
    text = "print policies that allow what a namespace does, and keep the rules that exist"
    add = verb("suggest", lambda *words: suggestions(*words), text)  # noqa: PLW0108 - it is lazy
    add("-A", "--all-namespaces", action="store_true", help="for all that are recorded")
    add("--since", type=duration, default="8d", metavar="TIME", help="of the record (8d)")
    add("--ingress-only", action="store_true", help="leave egress as it is; the safe first step")
    add("--egress", action="store_true", help="add egress to a file from --ingress-only")
    add("--names", action="store_true", help="allow outside servers by their domain names")
    add("--default-deny", action="store_true", help="also deny new workloads all but DNS")
    _add_subnets(add)
    add("--update", metavar="FILE", help="add the missing rules to this file, in place")
    add("--prune", action="store_true", help="remove the rules that the record has not used")
    add("--counts", action="store_true", help="write counts and times above the rules")
    add = verb(
        "allow",
        lambda *words: allow(*words),  # noqa: PLW0108 - it is lazy
        "print the rules of both ends for one call; applies nothing",
    )
    text = "[NAMESPACE/]NAME of a workload or pod, a node, an address, a CIDR, or outside"
    add("source", metavar="FROM", help=text)
    add("destination", metavar="TO", help="the same, a Service, or a domain name")
    add("port", metavar="PORT[/PROTOCOL]", help="TCP by default")
    _add_subnets(add)


def _add_subnets(add: Callable[..., Any]) -> None:
    for name, text in (
        ("--nodes", "the subnets of all present and future nodes"),
        ("--control-plane", "those of the API server, if it runs elsewhere"),
    ):
        add(name, type=_subnets, action="extend", default=[], metavar="CIDR[,CIDR]", help=text)


def _subnets(word: str) -> list[Block]:
    try:
        return [Block(ipaddress.ip_network(each.strip())) for each in word.split(",")]
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{error}; give a subnet such as 10.0.1.0/24") from error
