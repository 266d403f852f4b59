"""The commands of `kubectl weave` that read the records of all nodes."""

from __future__ import annotations

import argparse
import datetime as dt
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, TypeVar

import msgspec

from weave_cli import policy_files
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.asking import TOO_OLD, ask_all, told, with_places
from weave_cli.cluster.names import own_namespace
from weave_cli.dry_run import Answer
from weave_cli.failure import Unusable
from weave_cli.record import listing, policy_text, words
from weave_cli.record.facts import Facts
from weave_cli.record.joining import POD, UNKNOWN, Joined, join
from weave_cli.record.suggestion import suggest
from weave_cli.terminal import say, warn
from weave_cli.text import printable
from weave_client import Record

T = TypeVar("T")

_CHECKED = 20
_WEBHOOKS = "validatingwebhookconfigurations,mutatingwebhookconfigurations,apiservices"


class _Tried(NamedTuple):
    """The dry runs of all nodes."""

    status: int
    missing: dict[str, str]
    paragraphs: list[str]
    joined: Joined


def flows(agents: Agents, options: argparse.Namespace) -> int:
    """`flows --since`."""
    namespace = listing.namespace_of(options)
    joined, missing = _read(agents, namespace, options.since)
    listing.show(joined, options)
    return 2 if missing else 0


def dry_run(agents: Agents, options: argparse.Namespace) -> int:
    """All nodes say the same about pods, but each knows only its own connections."""
    documents = policy_files.read([*options.files, *options.filename], recursive=options.recursive)
    if not documents:
        raise Unusable("name a file or folder with policies, or - for standard input")
    namespace = options.namespace or own_namespace(agents)
    added = [f"--namespace={namespace}", f"--limit={options.limit}", *["--delete"] * options.delete]
    tried = _try(agents, documents, added)
    for paragraph in tried.paragraphs:
        say(f"{paragraph}\n")
    if tried.paragraphs:
        say("\n".join(listing.consequences(tried.joined, options.limit)))
    return told(tried.status, tried.missing)


def suggestions(agents: Agents, options: argparse.Namespace) -> int:
    """`policy suggest`. The exit status is 1 if the result would block a recorded connection."""
    namespace = options.namespace or own_namespace(agents)
    joined, missing = _read(agents, namespace, options.since)
    # Without evidence, each policy would close its workload.
    if joined.period is None or not any(link.connections for link in joined.links):
        causes = "".join(f"; {each}" for each in joined.remarks)
        raise Unusable(f"no connection of {namespace} is recorded yet{causes}")
    remarks = list(joined.remarks)
    facts = _facts(
        agents, {namespace, *(e for link in joined.links for e in link.namespaces)}, remarks
    )
    text = "\n".join(policy_text.documents(suggest(joined, facts, namespace)))
    tried = _try(agents, policy_files.of_text(text), [f"--namespace={namespace}"])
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


def _verdict(tried: _Tried, *, is_fine: bool, is_whole: bool) -> Iterator[str]:
    for node, cause in list(tried.missing.items())[:_CHECKED]:
        yield f"Not checked on {node}: {cause}"
    if tried.paragraphs and is_fine and not is_whole:
        yield "They have no rule for connections with an unknown end. They block no other one."
    elif tried.paragraphs and is_fine:
        yield "Checked by a dry run: they block no recorded connection that got an answer."
    elif tried.paragraphs:
        yield "A dry run shows that they block recorded connections:"
    yield from (f"  {line}" for line in listing.outcomes(tried.joined, _CHECKED))


def _read(agents: Agents, namespace: str, since: dt.timedelta) -> tuple[Joined, Mapping[str, str]]:
    records: list[Record] = []
    asked = ["flows", f"--output={listing.RAW}", f"--namespace={namespace}"]
    asked.append(f"--since={since.days}d{since.seconds}s")
    _, missing = ask_all(agents, asked, lambda _, out: records.append(_decoded(out, Record)))
    joined = join(records, namespace, missing, _born(agents))
    if not records:
        raise Unusable("; ".join(joined.remarks))
    release = agents.daemonset["metadata"].get("annotations", {}).get("meta.helm.sh/release-name")
    how = words.turning_on(namespace, joined.recorded, release or agents.name, agents.namespace)
    listing.require(joined, namespace, how)
    return joined, missing


def _try(agents: Agents, documents: Sequence[policy_files.Document], added: list[str]) -> _Tried:
    paragraphs: dict[str, None] = {}
    records: list[Record] = []

    def take_text(_: str, text: str) -> None:
        paragraphs.update(dict.fromkeys(with_places(text, documents).strip().split("\n\n")))

    def take(node: str, out: str) -> None:
        answer = _decoded(out, Answer)
        take_text(node, answer.text)
        records.append(answer.record)

    asked = ["policy", "dry-run", "-", *added]
    status, missing = ask_all(agents, [*asked, f"--output={listing.RAW}"], take, documents)
    if old := {node: cause for node, cause in missing.items() if cause == TOO_OLD}:
        former, lacking = ask_all(agents, asked, take_text, documents, list(old))
        status = max(status, former)
        missing = {node: missing[node] for node in missing.keys() - old.keys()} | lacking
    return _Tried(status, missing, list(paragraphs), join(records, "", old, _born(agents)))


def _facts(agents: Agents, namespaces: set[str], remarks: list[str]) -> Facts:
    facts, kubectl = Facts(), agents.kubectl
    wanted = sorted({*namespaces, "kube-system"})
    for _, pods in agents.each(lambda each: kubectl.objects("pods", each), wanted):
        if isinstance(pods, Unusable):
            raise pods
        for pod in pods:
            facts.add_pod(pod)
    for service in kubectl.objects("services"):
        facts.add_service(service)
    facts.add_nodes(agents.node_objects.values())
    if not agents.node_objects:
        remarks.append("rules for nodes have only the nodes in the record")
    try:
        found = kubectl.run("get", "endpointslice", "kubernetes", "-n", "default", "-o", "json")
        facts.add_api_server(json.loads(found))
    except Unusable as error:
        remarks.append(f"rules for the API server may lack some of its addresses: {error}")
    try:
        for item in json.loads(kubectl.run("get", _WEBHOOKS, "-o", "json"))["items"]:
            facts.add_webhooks(item)
    except Unusable as error:
        remarks.append(f"a webhook that the kubelet also probes may lack its rule: {error}")
    return facts


def _born(agents: Agents) -> dict[str, dt.datetime]:
    times = {n: e["metadata"].get("creationTimestamp") for n, e in agents.node_objects.items()}
    return {node: dt.datetime.fromisoformat(text) for node, text in times.items() if text}


def _decoded(out: str, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(out, type=kind)
    except msgspec.DecodeError as error:
        raise Unusable(f"this command cannot read its record: {error!r}") from error
