"""The commands of `kubectl weave` that read the records of all nodes."""

from __future__ import annotations

import argparse
import contextlib
import datetime as dt
import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from weave.npc.v1 import npc_pb2
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.asking import ask_all, told
from weave_cli.cluster.names import own_namespace
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.policies import breaking
from weave_cli.policies import dry_run as node_dry_run
from weave_cli.policies.flows import npc_needed
from weave_cli.policies.record import listing, words
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import OUTSIDE, POD, Joined, join
from weave_client import Node, Record
from weave_client import read_record as record_of
lazy from weave_cli.policies import policy_files


class Tried(NamedTuple):
    """The dry runs of all nodes."""

    status: int
    missing: dict[str, str]
    paragraphs: list[str]
    joined: Joined
    records: Sequence[Record] = ()
    changes: Sequence[npc_pb2.DryRunResponse.Change] = ()


def flows(agents: Agents, options: argparse.Namespace) -> int:
    """`flows --since`."""
    namespace = listing.namespace_of(options)
    joined, missing = read_record(agents, namespace, options.since)
    facts = Facts()
    if others := [link for link in joined.links if link.destination.kind != POD]:
        is_needed = any(link.blocked and link.destination.kind == OUTSIDE for link in others)
        facts = read_services(agents, is_needed=is_needed)
        with contextlib.suppress(Unusable):
            asked = "get", "endpointslice", "kubernetes", "--namespace=default", "--output=json"
            found = agents.kubectl.run(*asked, timeout_s=agents.timeout_s)
            facts.add_api_server(json.loads(found))
    listing.show(joined, facts, options)
    return 2 if missing else 0


def read_services(agents: Agents, *, is_needed: bool) -> Facts:
    """Empty for a user who may not list them. With `is_needed`, a note then says so."""
    facts = Facts()
    try:
        for service in agents.kubectl.objects("services"):
            facts.add_service(service)
    except Unusable as error:
        if is_needed:
            warn(f"note: a Service without ready pods may look like a missing rule: {error}")
    return facts


def dry_run(agents: Agents, options: argparse.Namespace) -> int:
    """All nodes say the same about pods, but each knows only its own connections."""
    documents = policy_files.read([*options.files, *options.filename], recursive=options.recursive)
    if not documents:
        raise Unusable("name a file or folder with policies, or - for standard input")
    namespace = options.namespace or own_namespace(agents)
    tried = try_on_all(agents, documents, namespace, options.limit, delete=options.delete)
    if options.recorded:
        silent = set(agents.nodes) - {each.node for each in tried.records}
        missing = {node: tried.missing.get(node, "it sent no record") for node in sorted(silent)}
        created_at = _node_created_at(agents)
        return breaking.show(tried.changes, tried.records, options.limit, missing, created_at)
    for paragraph in tried.paragraphs:
        say(f"{paragraph}\n")
    if tried.paragraphs:
        say("\n".join(listing.consequences(tried.joined, options.limit)))
    return told(tried.status, tried.missing)


def ask_record(
    agents: Agents, namespace: str, since: dt.timedelta
) -> tuple[Joined, Mapping[str, str]]:
    """That of a namespace, or of all. Also the cause for each node without an answer."""

    def question(node: Node) -> Record:
        with npc_needed(node):
            return node.record(since, namespace, explain=True)

    missing: dict[str, str] = {}
    records = [record for _, record in ask_all(agents, question, missing)]
    joined = join(records, namespace, missing, _node_created_at(agents))
    if not records:
        raise Unusable("; ".join(joined.remarks))
    return joined, missing


def read_record(
    agents: Agents, namespace: str, since: dt.timedelta
) -> tuple[Joined, Mapping[str, str]]:
    """The same, but it says how to turn recording on if that is off."""
    joined, missing = ask_record(agents, namespace, since)
    release = agents.daemonset["metadata"].get("annotations", {}).get("meta.helm.sh/release-name")
    how = words.turning_on(namespace, joined.recorded, release or agents.name, agents.namespace)
    listing.require(joined, namespace, how)
    return joined, missing


def try_on_all(
    agents: Agents,
    documents: Sequence[policy_files.Document],
    namespace: str,
    limit: int = 0,
    *,
    delete: bool = False,
) -> Tried:
    """`namespace` is that of policies without one."""
    request = npc_pb2.DryRunRequest(
        documents=documents, namespace=namespace, delete=delete, limit=limit
    )

    def question(node: Node) -> tuple[npc_pb2.DryRunResponse, Record, bool]:
        answer = node_dry_run.ask(node, request)
        record = record_of(answer.record)
        return answer, record, node_dry_run.has_changes(answer, record)

    status, missing, paragraphs = 0, dict[str, str](), dict[str, None]()
    records: list[Record] = []
    changes: dict[bytes, npc_pb2.DryRunResponse.Change] = {}
    for _, (answer, record, has_changes) in ask_all(agents, question, missing):
        status |= has_changes
        paragraphs |= dict.fromkeys(node_dry_run.paragraphs(answer))
        changes |= {each.SerializeToString(): each for each in answer.changes}
        records.append(record)
    joined = join(records, node_created_at=_node_created_at(agents))
    return Tried(status, missing, list(paragraphs), joined, records, list(changes.values()))


def _node_created_at(agents: Agents) -> dict[str, dt.datetime]:
    times = {n: e["metadata"].get("creationTimestamp") for n, e in agents.node_objects.items()}
    return {node: dt.datetime.fromisoformat(text) for node, text in times.items() if text}
