"""Who has talked to whom, as one node has recorded it. npc.proto describes each field."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, field

from weave.npc.v1 import npc_pb2


@dataclass(frozen=True, slots=True)
class Party:
    """One end: a workload, a node or an address."""

    # "pod", "node", "outside", "unknown" or "other".
    kind: str
    namespace: str = ""
    name: str = ""
    # "Deployment".
    controller: str = ""
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    address: str = ""
    domain: str = ""


@dataclass(frozen=True, slots=True)
class Edge:
    """Connections to one port, after the DNAT of Services."""

    source: Party
    destination: Party
    # "egress", "ingress" or "local". Between two nodes, both may have the same connections.
    direction: str
    protocol: str
    port: int
    last: dt.datetime
    answered: int = 0
    unanswered: int = 0
    blocked: int = 0
    # The most that were found open at once, whenever they began.
    open: int = 0
    # The address of a Service, or "node".
    via: str = ""
    # By the present policies. None: not asked, or an end is not known.
    is_allowed: bool | None = None
    reasons: tuple[str, ...] = ()
    # `is_allowed` holds only for some pods of the two workloads.
    is_partial: bool = False
    # It is denied only because no rule allows it.
    lacks_rule: bool = False


@dataclass(frozen=True, slots=True)
class Record:
    """The edges of a period. In its `gaps` the node did not record."""

    node: str
    since: dt.datetime
    until: dt.datetime
    # Those that the node records now. "*": all.
    namespaces: tuple[str, ...]
    edges: tuple[Edge, ...] = ()
    gaps: tuple[tuple[dt.datetime, dt.datetime], ...] = ()
    notes: tuple[str, ...] = ()
    pod_ranges: tuple[str, ...] = ()


def read_record(found: npc_pb2.Record) -> Record:
    """The record in a message."""
    parties = [
        Party(e.kind, e.namespace, e.name, e.controller, dict(e.labels), e.address, e.domain)
        for e in found.parties
    ]
    edges = (
        Edge(
            source=parties[each.source],
            destination=parties[each.destination],
            direction=each.direction,
            protocol=each.protocol,
            port=each.port,
            last=_moment(each.last_unix_s),
            answered=each.answered,
            unanswered=each.unanswered,
            blocked=each.blocked,
            open=each.open,
            via=each.via,
            is_allowed=each.verdict == "allowed" if each.verdict else None,
            reasons=tuple(each.reasons),
            is_partial=each.partial,
            lacks_rule=each.lacks_rule,
        )
        for each in found.edges
    )
    return Record(
        node=found.node,
        since=_moment(found.since_unix_s),
        until=_moment(found.until_unix_s),
        namespaces=tuple(found.namespaces),
        edges=tuple(edges),
        gaps=tuple((_moment(gap.since_unix_s), _moment(gap.until_unix_s)) for gap in found.gaps),
        notes=tuple(found.notes),
        pod_ranges=tuple(found.pod_ranges),
    )


def _moment(unix_s: float) -> dt.datetime:
    return dt.datetime.fromtimestamp(unix_s, dt.UTC)
