"""`kubectl weave policy suggest`."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from typing import Any

from weave_cli import policy_files
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.facts import read_facts
from weave_cli.cluster.names import own_namespace
from weave_cli.cluster.record import Tried, read_record, try_on_all
from weave_cli.failure import Unusable
from weave_cli.record import listing, policy_text, words
from weave_cli.record.joining import POD, UNKNOWN
from weave_cli.record.suggestion import suggest
from weave_cli.terminal import say, warn
from weave_cli.text import printable

_CHECKED = 20


def add_suggesting(verb: Callable[..., Any]) -> None:
    """`verb` adds a command, and returns the function that adds an argument."""
    text = "print NetworkPolicies that allow the recorded connections of a namespace"
    add = verb("suggest", suggestions, text)
    add("--since", type=listing.duration, default="8d", metavar="TIME", help="of the record (8d)")


def suggestions(agents: Agents, options: argparse.Namespace) -> int:
    """`policy suggest`. The exit status is 1 if the result would block a recorded connection."""
    namespace = options.namespace or own_namespace(agents)
    joined, missing = read_record(agents, namespace, options.since)
    # Without evidence, each policy would close its workload.
    if joined.period is None or not any(link.connections for link in joined.links):
        causes = "".join(f"; {each}" for each in joined.remarks)
        raise Unusable(f"no connection of {namespace} is recorded yet{causes}")
    remarks = list(joined.remarks)
    facts = read_facts(
        agents, {namespace, *(e for link in joined.links for e in link.namespaces)}, remarks
    )
    text = "\n".join(policy_text.documents(suggest(joined, facts, namespace)))
    tried = try_on_all(agents, policy_files.of_text(text), [f"--namespace={namespace}"])
    lost = [e for e in listing.turned(tried.joined) if e.connections and not e.is_allowed]
    # The dry run cannot judge them, but no rule has them.
    unknown = [
        e
        for e in joined.links
        if e.connections and e.is_allowed is None and e.source.kind in (POD, UNKNOWN)
    ]
    head = [f"Policies for {namespace}, from the connections {words.period(joined.period)}."]
    head += (f"Note: {each}" for each in remarks)
    head += _verdict(tried, is_fine=not lost, is_whole=not unknown)
    say("\n".join([*map(policy_text.comment, head), text]))
    for line in head:
        warn(printable(line))
    return 2 if missing or tried.missing or unknown else int(bool(lost))


def _verdict(tried: Tried, *, is_fine: bool, is_whole: bool) -> Iterator[str]:
    for node, cause in list(tried.missing.items())[:_CHECKED]:
        yield f"Not checked on {node}: {cause}"
    if tried.paragraphs and is_fine and not is_whole:
        yield "They have no rule for connections with an unknown end. They block no other one."
    elif tried.paragraphs and is_fine:
        yield "Checked by a dry run: they block no recorded connection that got an answer."
    elif tried.paragraphs:
        yield "A dry run shows that they block recorded connections:"
    yield from (f"  {line}" for line in listing.outcomes(tried.joined, _CHECKED))
