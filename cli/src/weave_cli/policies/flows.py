"""`weave flows`: lists and follows the connections of this node's pods."""

from __future__ import annotations

import argparse
import contextlib
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, replace
from typing import NamedTuple

from weave_cli.console import reader, terminal, text
from weave_cli.console.failure import Failure
from weave_cli.policies import blocked_flows
from weave_cli.policies.blocked_flows import Judged, remedies
from weave_cli.policies.record import listing
from weave_cli.policies.record.offers import Offers
from weave_cli.sources.answers import ask
from weave_client import End, Flow, Flows, Node, NotAnswering

FORMATS = ("text", "json")
COLUMNS = (
    *("TIME", "STATE", "COUNT", "BYTES", "DIRECTION", "PROTOCOL"),
    *("FROM", "TO", "SERVICE", "POLICY"),
)
_NONE = "-"
NO_NPC = (
    "this node has no npc, the service that reads connections. It runs on Kubernetes, "
    "where network policies are enabled"
)


class Listed(NamedTuple):
    """The connections of one node. `left_out` counts those that npc has not listed."""

    flows: list[Judged]
    left_out: int


def flows(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """Prints open connections and the latest blocked ones; with `--follow` those from now on."""
    if arguments.all_namespaces:
        arguments.namespace = ""
    if arguments.since or arguments.output == listing.RAW:
        with npc_needed(node):
            listing.of_node(node, arguments)
    else:
        _print(node, arguments)
    return "", 0


def judged_flows(node: Node, arguments: argparse.Namespace) -> Iterator[Listed]:
    """Yields one list, or with `--follow` one each second. Raises Failure and ServiceError."""
    with npc_needed(node):
        for part in _found(node, arguments):
            yield Listed(blocked_flows.judged(part.flows), part.left_out)


@contextlib.contextmanager
def npc_needed(node: Node) -> Iterator[None]:
    """Raises Failure if npc does not answer because the node has none."""
    try:
        yield
    except NotAnswering as error:
        cni = ask(node, "cni").cni
        if cni is None or cni.enforces_policy:
            raise
        raise Failure(NO_NPC) from error


def _found(node: Node, arguments: argparse.Namespace) -> Iterator[Flows]:
    wanted = {"only_blocked": arguments.dropped, "namespace": arguments.namespace}
    if arguments.follow:
        npc = ask(node, "npc").npc
        if npc is not None and not npc.ready:
            # For example until the API server answers. The watch itself says nothing.
            terminal.warn(f"npc is not ready: {npc.reason}")
        yield from node.watch_flows(arguments.pod, **wanted)
        return
    found = node.flows(arguments.pod, **wanted)
    if any(flow.bytes for flow in found.flows) and not _are_complete(node):
        found = replace(found, flows=tuple(replace(flow, bytes=0) for flow in found.flows))
    yield found


def explain_bytes(listed: Iterable[Flow]) -> None:
    """Says why open connections have no bytes."""
    if any(flow.state == "open" and not flow.bytes for flow in listed):
        terminal.warn(
            "BYTES needs net.netfilter.nf_conntrack_acct=1 when a connection begins, "
            "and is empty with the fast path, whose packets conntrack does not see"
        )


def _are_complete(node: Node) -> bool:
    """Whether connection tracking sees all packets, so that the numbers of bytes are true."""
    router = ask(node, "router").router
    return router is not None and bool(router.fast_path.reason)


def _print(node: Node, arguments: argparse.Namespace) -> None:
    columns, offers, is_json = text.Columns(), Offers(), arguments.output == "json"
    header: list[Sequence[str]] = [COLUMNS]
    if arguments.follow:
        reader.end_watches_with_it(node)
    for listed, left_out in judged_flows(node, arguments):
        rows = [*header, *map(row, listed)]
        header = []
        for line in map(as_json, listed) if is_json else columns.lines(rows):
            terminal.say(line)
        for line in remedies(listed, offers) if arguments.dropped and not is_json else ():
            terminal.warn(line)
        if left_out:
            terminal.warn(f"{left_out} more connections are not listed")
        if not (arguments.follow or is_json):
            explain_bytes(each.flow for each in listed)


def as_json(judged: Judged, **first: str) -> str:
    """Returns one line. `first` are further fields."""
    flow, excuse = judged.flow, {"excuse": judged.excuse} if judged.excuse else {}
    time = flow.time.isoformat() if flow.time else None
    return json.dumps(first | asdict(flow, dict_factory=_known) | {"time": time} | excuse)


def _known(fields: Iterable[tuple[str, object]]) -> dict[str, object]:
    return {name: value for name, value in fields if value or name != "domain"}


def row(judged: Judged) -> Sequence[str]:
    """The cells below COLUMNS."""
    flow = judged.flow
    return (
        f"{flow.time.astimezone():%H:%M:%S}" if flow.time else _NONE,
        flow.state,
        str(flow.connections),
        text.size(flow.bytes) if flow.bytes else _NONE,
        flow.direction,
        flow.protocol or _NONE,
        place(flow.source),
        place(flow.destination),
        place(flow.service) if flow.service else _NONE,
        judged.excuse or "; ".join(flow.reasons) or _NONE,
    )


def place(end: End) -> str:
    """`shop/db:5432`, `example.org (192.0.2.7):443`, or the address if it has no name."""
    # The pod chooses the domain name, so the address stays beside it.
    name = end.name or (end.domain and f"{end.domain} ({end.address})")
    if not end.port:
        return name or end.address
    address = f"[{end.address}]" if ":" in end.address else end.address
    return f"{name or address}:{end.port}"
