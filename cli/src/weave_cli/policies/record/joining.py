"""Joins the records of several nodes, and says what the result lacks."""

from __future__ import annotations

import datetime as dt
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from weave_cli.policies.record import words
from weave_client import Edge, Party, Record
from weave_model.workloads import Workload

ALL = "*"
POD, NODE, OUTSIDE, UNKNOWN, OTHER = "pod", "node", "outside", "unknown", "other"
SOME = "for some pods: "
# Nodes take a new value at slightly different times.
_TOGETHER = dt.timedelta(seconds=10)
_NAMED = 5


@dataclass(frozen=True, slots=True)
class Link:
    """Connections from one party to one port, each counted once."""

    source: Party
    destination: Party
    protocol: str
    port: int
    # With an answer. Those that are older than the period are among them.
    connections: int
    unanswered: int
    blocked: int
    last: dt.datetime
    # The addresses of Services, or "node".
    via: tuple[str, ...]
    # From the pod's own node to the pod's address, as the probes of the kubelet.
    is_like_probe: bool
    # By the present policies, for all its pods. None: they differ, or an end is not known.
    is_allowed: bool | None
    reasons: tuple[str, ...]
    # Why no policy is to blame for its blocked connections. Empty: one is.
    excuse: str = ""
    # The present policies that deny blocked connections, also of pods with other labels than the
    # latest.
    denials: tuple[str, ...] = ()
    # From a pod to the node on which it runs.
    is_to_own_node: bool = False
    # The policies deny it for some of its pods, and allow it for others.
    is_partial: bool = False
    # Where the policies deny it, that is only because no rule allows it.
    lacks_rule: bool = False
    # When the last blocked connection began. None: there is none, or the record only knows that it
    # was not after `last`.
    last_blocked: dt.datetime | None = None

    @property
    def is_judged(self) -> bool:
        """Whether the policies have a verdict for all its pods, or for some."""
        return self.is_allowed is not None or self.is_partial

    @property
    def namespaces(self) -> set[str]:
        """Those of its workloads."""
        return {end.namespace for end in (self.source, self.destination) if end.kind == POD}


@dataclass(frozen=True, slots=True)
class Joined:
    """The record of a cluster. `remarks` say what is missing."""

    links: list[Link]
    # None: no node has recorded anything.
    period: tuple[dt.datetime, dt.datetime] | None
    remarks: list[str]
    # The namespaces that nodes record now.
    recorded: set[str]
    pod_ranges: set[str]
    # The labels that the pods of each workload have had.
    labels: Mapping[Workload, list[Mapping[str, str]]]

    def is_recording(self, namespace: str) -> bool:
        """Whether it goes on. Without a namespace: for any."""
        return bool(self.recorded & {ALL, namespace} if namespace else self.recorded)


def workload(party: Party) -> Workload:
    """That of a party of the kind pod."""
    return Workload(party.namespace, party.name, party.controller)


def join(
    records: Sequence[Record],
    namespace: str = "",
    missing: Mapping[str, str] | None = None,
    node_created_at: Mapping[str, dt.datetime] | None = None,
) -> Joined:
    """Merges the records of several nodes.

    `missing` gives the cause for each node without an answer. The time before `node_created_at`
    does not count as a gap in the record of a node.
    """
    same: defaultdict[tuple[Party, Party, str, int, bool], list[Edge]] = defaultdict(list)
    labels: defaultdict[Workload, list[Mapping[str, str]]] = defaultdict(list)
    to_own_node = set[tuple[Party, Party, str, int]]()
    for record in records:
        for edge in record.edges:
            for end in (each for each in (edge.source, edge.destination) if each.kind == POD):
                if end.labels not in (known := labels[workload(end)]):
                    known.append(end.labels)
            is_own = (edge.source.kind, edge.source.name, edge.via) == (NODE, record.node, "")
            ends = _plain(edge.source), _plain(edge.destination)
            same[*ends, edge.protocol, edge.port, is_own].append(edge)
            if (edge.destination.kind, edge.destination.name) == (NODE, record.node):
                to_own_node.add((*ends, edge.protocol, edge.port))
    found = (
        replace(link, is_to_own_node=True) if key[:-1] in to_own_node else link
        for key, edges in same.items()
        for link in _by_name(edges, is_like_probe=key[-1])
    )
    links = sorted(found, key=_order)
    recorded = {each for record in records for each in record.namespaces}
    period = _period(records)
    remarks = [
        *_absences(missing or {}),
        *_gaps(records, period, node_created_at or {}),
        *_vagueness(links),
    ]
    remarks += dict.fromkeys(note for record in records for note in record.notes)
    if not namespace and recorded and ALL not in recorded:
        remarks.append(f"only connections of {words.few(sorted(recorded))} are recorded")
    wanted = [link for link in links if not namespace or namespace in link.namespaces]
    ranges = {each for record in records for each in record.pod_ranges}
    return Joined(wanted, period, remarks, recorded, ranges, labels)


def _plain(party: Party) -> Party:
    return replace(party, labels={}, domain="")


def _by_name(edges: Sequence[Edge], *, is_like_probe: bool) -> list[Link]:
    """A link for each domain name of one address, and one for the calls without a name."""
    same: defaultdict[str, list[Edge]] = defaultdict(list)
    for edge in edges:
        same[edge.destination.domain].append(edge)
    nameless = same.pop("", [])
    links = [_link(each, is_like_probe=is_like_probe) for each in same.values()]
    if not nameless:
        return links
    rest = _link(nameless, is_like_probe=is_like_probe)
    if not any(link.connections for link in links):
        return [*links, rest]
    # A connection can stay open for longer than its name is known. It is no further call.
    begun = _link([replace(edge, open=0) for edge in nameless], is_like_probe=is_like_probe)
    older = rest.connections - sum(link.connections for link in (*links, begun))
    *others, main = sorted(links, key=lambda link: link.connections)
    main = replace(main, connections=main.connections + max(0, older))
    if begun.connections or begun.blocked or begun.unanswered:
        return [*others, main, begun]
    return [*others, replace(main, last=max(main.last, rest.last))]


def _link(edges: Sequence[Edge], *, is_like_probe: bool) -> Link:
    """Between two nodes, each has counted what it has seen. Only one of them has blocked it."""

    def by_direction(count: Iterable[int]) -> Counter[str]:
        sums: Counter[str] = Counter()
        for edge, number in zip(edges, count, strict=True):
            sums[edge.direction] += number
        return sums

    def once(sums: Counter[str]) -> int:
        return sums["local"] + max(sums["egress"], sums["ingress"])

    blocked = by_direction(edge.blocked for edge in edges)
    unanswered = by_direction(edge.unanswered for edge in edges)
    unanswered["egress"] -= blocked["ingress"]
    answered = once(by_direction(edge.answered for edge in edges))
    # The latest labels decide.
    latest = max(edges, key=lambda edge: edge.last)
    denied = [edge for edge in edges if edge.is_allowed is False]
    # In a dry run, pods with some labels can lose what others gain.
    losing = [e for e in denied if e.is_partial or (latest.is_allowed and (e.answered or e.open))]
    reasons = (reason for edge in losing or [latest] for reason in edge.reasons)
    prefix = SOME * bool(losing or latest.is_partial)
    # An edge has one time for all its connections.
    stopped = max((e for e in edges if e.blocked), key=lambda edge: edge.last, default=None)
    is_timed = stopped and not (stopped.answered or stopped.unanswered or stopped.open)
    return Link(
        source=_plain(latest.source),
        destination=replace(latest.destination, labels={}),
        protocol=latest.protocol,
        port=latest.port,
        connections=max(answered, once(by_direction(edge.open for edge in edges))),
        unanswered=once(unanswered),
        blocked=blocked.total(),
        last=max(edge.last for edge in edges),
        via=tuple(sorted({edge.via for edge in edges if edge.via})),
        is_like_probe=is_like_probe,
        is_allowed=None if losing else latest.is_allowed,
        reasons=tuple(dict.fromkeys(prefix + reason for reason in reasons)),
        denials=tuple(dict.fromkeys(prefix + r for e in denied if e.blocked for r in e.reasons)),
        is_partial=bool(losing),
        lacks_rule=bool(denied) and all(edge.lacks_rule for edge in denied),
        last_blocked=stopped.last if stopped and is_timed else None,
    )


def _order(link: Link) -> tuple[object, ...]:
    ends = ((e.kind != POD, e.kind, words.party(e)) for e in (link.source, link.destination))
    return *ends, link.protocol, link.port, link.is_like_probe


def _period(records: Sequence[Record]) -> tuple[dt.datetime, dt.datetime] | None:
    """From the first recorded moment."""
    starts = []
    for record in records:
        is_late = record.gaps and record.gaps[0][0] <= record.since
        if (start := record.gaps[0][1] if is_late else record.since) < record.until:
            starts.append(start)
    return (min(starts), max(record.until for record in records)) if starts else None


def _absences(missing: Mapping[str, str]) -> Iterator[str]:
    by_cause: defaultdict[str, list[str]] = defaultdict(list)
    for node, cause in missing.items():
        by_cause[cause].append(node)
    for cause, nodes in by_cause.items():
        yield f"no answer from {words.few(nodes)}: {cause}"


def _gaps(
    records: Sequence[Record],
    period: tuple[dt.datetime, dt.datetime] | None,
    node_created_at: Mapping[str, dt.datetime],
) -> Iterator[str]:
    if period is None:
        return
    lacking: defaultdict[str, list[str]] = defaultdict(list)
    for record in records:
        first = max(period[0], node_created_at.get(record.node, period[0]))
        # A node that has never recorded has an empty period.
        gaps = record.gaps if record.since < record.until else [period]
        times = [
            f"from {words.moment(max(since, first))} to {words.moment(until)}"
            for since, until in gaps
            if until > first + (_TOGETHER if since <= first else dt.timedelta())
        ]
        if times:
            lacking[words.few(times)].append(record.node)
    for text, nodes in list(lacking.items())[:_NAMED]:
        yield f"{words.few(nodes)} did not record {text}"
    if others := sum(map(len, list(lacking.values())[_NAMED:])):
        yield f"{others} more nodes have gaps; --node shows them"


def _vagueness(links: Sequence[Link]) -> Iterator[str]:
    if nameless := sum(link.connections for link in links if not link.namespaces):
        yield f"{words.counted(nameless, 'connection')} had no pod that npc could name"
    vague = [link for link in links if link.destination.kind == OTHER]
    for kind, having in (
        ("connections", [link for link in vague if link.connections]),
        ("failed attempts", [link for link in vague if link.blocked or link.unanswered]),
    ):
        if sources := list(dict.fromkeys(words.party(link.source) for link in having)):
            yield f"not all {kind} of {words.few(sources)} are listed: too many destinations"
