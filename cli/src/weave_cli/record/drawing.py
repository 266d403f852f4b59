"""The boxes and arrows of the map of workloads in the web UI."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, islice

from weave_cli.record import words
from weave_cli.record.facts import Facts
from weave_cli.record.joining import NODE, OUTSIDE, POD, Joined, Link
from weave_cli.record.snippets import rules_by_link
from weave_client import Party

# The busiest of each kind: passed, blocked and routine. So a port scan hides no working call.
MOST_ARROWS = 200
_MOST_PORTS = 12
# With more addresses outside, those without a name share a box.
_MOST_OUTSIDE = 6


@dataclass(frozen=True, slots=True)
class Box:
    """`kind` is that of a party, or "client" for a source outside."""

    kind: str
    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class Port:
    """The connections of an arrow to one port."""

    port: str
    connections: int
    blocked: int
    unanswered: int
    last_s: float
    # The present policies that decide. Empty: none does.
    reasons: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Arrow:
    """`source` and `destination` are positions in the boxes."""

    source: int
    destination: int
    is_blocked: bool
    # DNS, or like the kubelet's probes. Nearly each workload has these.
    is_routine: bool
    ports: list[Port]
    more_ports: int
    # Rules as YAML.
    suggested: str


@dataclass(frozen=True, slots=True)
class Drawing:
    """`off` says how to turn recording on. Empty: it is on."""

    boxes: list[Box]
    arrows: list[Arrow]
    namespaces: list[str]
    period: str
    remarks: list[str]
    off: str


def draw(joined: Joined, facts: Facts, namespace: str) -> Drawing:
    """The map of one namespace, or of all."""
    ends = (end for link in joined.links for end in (link.source, link.destination))
    is_crowded = len({end.address for end in ends if end.kind == OUTSIDE}) > _MOST_OUTSIDE
    groups: defaultdict[tuple[Box, Box, bool, bool], list[Link]] = defaultdict(list)
    for link in joined.links:
        source = _box(link.source, "client", is_crowded=is_crowded)
        target = _box(link.destination, OUTSIDE, is_crowded=is_crowded)
        if link.blocked:
            groups[source, target, True, False].append(link)
        if link.connections or not link.blocked:
            groups[source, target, False, link.is_like_probe or link.port == 53].append(link)
    ranked = sorted(groups, key=lambda key: (key[2:], -_weight(groups[key])))
    kinds = groupby(ranked, key=lambda key: key[2:])
    shown = {key for _, same in kinds for key in islice(same, MOST_ARROWS)}
    remarks = list(joined.remarks)
    if left_out := len(groups) - len(shown):
        remarks.append(f"{words.counted(left_out, 'arrow')} did not fit; choose a namespace")
    namespaces = {each for key in shown for link in groups[key] for each in link.namespaces}
    rules = rules_by_link(joined, facts, namespaces)
    places: dict[Box, int] = {}
    arrows = []
    for key, links in (item for item in groups.items() if item[0] in shown):
        source_at, target_at = (places.setdefault(box, len(places)) for box in key[:2])
        ports = sorted(_ports(links, is_blocked=key[2]), key=lambda e: -e.connections - e.blocked)
        texts = dict.fromkeys(text for link in links if not key[2] for text in rules[link])
        suggested, more = "\n\n".join(list(texts)[:_MOST_PORTS]), max(0, len(ports) - _MOST_PORTS)
        arrows.append(Arrow(source_at, target_at, *key[2:], ports[:_MOST_PORTS], more, suggested))
    off = "" if joined.is_recording(namespace) else words.turning_on(namespace, joined.recorded)
    period = words.period(joined.period) if joined.period else ""
    known = sorted({*namespaces, *(each.namespace for each in facts.running)})
    return Drawing(list(places), arrows, known, period, remarks, off)


def _box(end: Party, outside: str, *, is_crowded: bool) -> Box:
    if end.kind == POD:
        return Box(POD, end.namespace, end.name)
    if end.kind == NODE:
        return Box(NODE, "", "nodes")
    if end.kind == OUTSIDE:
        return Box(outside, "", end.domain or ("addresses" if is_crowded else words.party(end)))
    return Box(end.kind, "", words.party(end))


def _weight(links: Sequence[Link]) -> int:
    return sum(link.connections + link.blocked for link in links)


def _ports(links: Sequence[Link], *, is_blocked: bool) -> Iterator[Port]:
    by_port: defaultdict[str, list[Link]] = defaultdict(list)
    for link in links:
        by_port[words.port(link.protocol, link.port)].append(link)
    for port, same in by_port.items():
        yield Port(
            port,
            connections=sum(link.connections for link in same if not is_blocked),
            blocked=sum(link.blocked for link in same if is_blocked),
            unanswered=sum(link.unanswered for link in same if not is_blocked),
            last_s=max(link.last for link in same).timestamp(),
            reasons=tuple(dict.fromkeys(reason for link in same for reason in link.reasons)),
        )
