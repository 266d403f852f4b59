"""The boxes and arrows of the map of workloads in the web UI."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import NODE, OUTSIDE, POD, Joined, Link, workload
from weave_cli.policies.suggest.snippets import rules_by_link
from weave_client import Party

# The busiest that are not blocked. So a port scan hides no working call.
MOST_ARROWS = 5000
_MOST_PORTS = 12
# With more clients, or more servers without a name, they share a box.
_MOST_OUTSIDE = 6
_LONGEST_MINUTES = 8 * 24 * 60
_CLIENT = "client"


@dataclass(frozen=True, slots=True)
class Box:
    """`kind` is that of a party, "client" for a source outside, "api" or "service"."""

    kind: str
    namespace: str
    name: str


_API_SERVER = Box("api", "", "API server")


@dataclass(frozen=True, slots=True)
class Port:
    """The connections of an arrow to one port."""

    port: str
    connections: int
    blocked: int
    unanswered: int
    last_s: float
    # Otherwise the last one was no later, and `last_s` may be of a call with another outcome.
    is_timed: bool
    # The present policies that decide. Empty: none does.
    reasons: tuple[str, ...]
    # The nodes and addresses that its boxes stand for.
    ends: str
    # Why no policy is to blame for the blocked connections.
    excuses: list[str]
    # They print the rules that allow the blocked connections.
    commands: list[str]
    # The present policies allow some of the pods, and deny others.
    is_partial: bool


@dataclass(frozen=True, slots=True)
class Arrow:
    """`source` and `destination` are positions in the boxes."""

    source: int
    destination: int
    is_blocked: bool
    # DNS, or like the kubelet's probes. Nearly each workload has these.
    is_routine: bool
    # Blocked, but by no fault of a policy.
    is_excused: bool
    ports: list[Port]
    more_ports: int
    # Rules as YAML.
    suggested: str


@dataclass(frozen=True, slots=True)
class Drawing:
    """`off` says why there is no record, or how to turn recording on. The page of a former release
    reads this too, so fields are only added."""

    boxes: list[Box] = field(default_factory=list)
    arrows: list[Arrow] = field(default_factory=list)
    namespaces: list[str] = field(default_factory=list)
    period: str = ""
    remarks: list[str] = field(default_factory=list)
    off: str = ""
    # The nodes without an answer.
    missing: list[str] = field(default_factory=list)


class _Key(NamedTuple):
    source: Box
    destination: Box
    is_blocked: bool
    is_routine: bool
    is_excused: bool


def period_of(minutes: int) -> dt.timedelta:
    """That of a question of the page."""
    return dt.timedelta(minutes=max(1, min(minutes, _LONGEST_MINUTES)))


def draw(joined: Joined, facts: Facts, namespace: str, missing: Collection[str]) -> Drawing:
    """The map of one namespace, or of all. `missing` are the nodes without an answer."""
    boxes = _Boxes(joined.links, facts)
    groups: defaultdict[_Key, list[Link]] = defaultdict(list)
    for link in joined.links:
        source, target = boxes.source(link), boxes.destination(link)
        if link.blocked:
            groups[_Key(source, target, True, False, bool(link.excuse))].append(link)
        if link.connections or link.unanswered or not link.blocked:
            is_routine = _is_probe(link, facts) or link.port == 53
            groups[_Key(source, target, False, is_routine, False)].append(link)
    passed = (key for key in groups if not key.is_blocked)
    left_out = sorted(passed, key=lambda e: (e.is_routine, -_weight(groups[e])))[MOST_ARROWS:]
    remarks = list(joined.remarks)
    if left_out:
        remarks.append(f"{words.counted(len(left_out), 'arrow')} did not fit; choose a namespace")
    for key in left_out:
        del groups[key]
    namespaces = {each for link in joined.links for each in link.namespaces}
    rules = rules_by_link(joined, facts, namespaces)
    places: dict[Box, int] = {}
    arrows = []
    for key, links in groups.items():
        source_at, target_at = (places.setdefault(box, len(places)) for box in key[:2])
        ports = sorted(_ports(links, is_blocked=key[2]), key=lambda e: -e.connections - e.blocked)
        texts = _some(text for link in links if not key.is_blocked for text in rules[link])
        suggested, more = "\n\n".join(texts), max(0, len(ports) - _MOST_PORTS)
        arrows.append(Arrow(source_at, target_at, *key[2:], ports[:_MOST_PORTS], more, suggested))
    off = "" if joined.is_recording(namespace) else words.turning_on(namespace, joined.recorded)
    period = words.period(joined.period) if joined.period else ""
    known = sorted({*namespaces, *(each.namespace for each in facts.running)})
    return Drawing(list(places), arrows, known, period, remarks, off, sorted(missing))


class _Boxes:
    """Finds the boxes of a link. To a pod, the API server and visitors can look like a node."""

    def __init__(self, links: Sequence[Link], facts: Facts) -> None:
        self._facts = facts
        self._services = {address: each for each in facts.services for address in each.addresses}
        api = (e for e in facts.services if (e.namespace, e.name) == ("default", "kubernetes"))
        self._api_ips = {address for each in api for address in each.addresses}
        self._clients = {e.source.address for e in links if e.source.kind == OUTSIDE}
        servers = (e.destination for e in links if e.destination.kind == OUTSIDE)
        self._servers = {e.address for e in servers if not e.domain} - self._services.keys()
        self._webhooks = {each[:2] for each in facts.webhooks}
        self._doors = [
            each
            for each in facts.services
            if (each.is_exposed and not each.is_local)
            or (each.namespace, each.name) in self._webhooks
        ]

    def source(self, link: Link) -> Box:
        end, server = link.source, workload(link.destination)
        if end.kind == OUTSIDE and end.address in self._facts.api_addresses:
            return _API_SERVER
        if end.kind == OUTSIDE:
            is_crowded = len(self._clients) > _MOST_OUTSIDE
            return Box(_CLIENT, "", "many addresses" if is_crowded else words.party(end))
        running = self._facts.running.get(server)
        if end.kind != NODE or not running or _is_probe(link, self._facts):
            return _box(end)
        for door in self._doors:
            if (link.protocol, link.port) in door.ports_of(server, running):
                if (door.namespace, door.name) in self._webhooks:
                    return _API_SERVER
                if not link.is_like_probe:
                    return Box(_CLIENT, "", "through a node")
        return _box(end)

    def destination(self, link: Link) -> Box:
        end, facts = link.destination, self._facts
        is_api = end.address in facts.api_addresses and link.port in facts.api_ports
        if end.kind != POD and (is_api or self._api_ips & {end.address, *link.via}):
            return _API_SERVER
        if service := self._services.get(end.address):
            return Box("service", service.namespace, f"Service {service.name}")
        if end.kind == OUTSIDE or end.domain:
            is_crowded = len(self._servers) > _MOST_OUTSIDE
            name = "addresses without a name" if is_crowded else words.party(end)
            return Box(OUTSIDE, "", end.domain or name)
        return _box(end)


def _is_probe(link: Link, facts: Facts) -> bool:
    running = facts.running.get(workload(link.destination))
    probed = running.probed if running else None
    return link.is_like_probe and (probed is None or link.port in probed)


def _box(end: Party) -> Box:
    if end.kind == POD:
        return Box(POD, end.namespace, end.name)
    return Box(end.kind, "", "nodes" if end.kind == NODE else words.party(end))


def _some(texts: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(filter(None, texts)))[:_MOST_PORTS]


def _weight(links: Sequence[Link]) -> int:
    return sum(link.connections + link.blocked for link in links)


def _ports(links: Sequence[Link], *, is_blocked: bool) -> Iterator[Port]:
    by_port: defaultdict[str, list[Link]] = defaultdict(list)
    for link in links:
        by_port[words.port(link.protocol, link.port)].append(link)
    for port, same in by_port.items():
        ends = (end for link in same for end in (link.source, link.destination) if end.kind != POD)
        denied = (e for e in same if is_blocked and not e.excuse)
        reasons = (text for e in same for text in (is_blocked and e.denials) or e.reasons)
        times = [e.last_blocked if is_blocked else None if e.blocked else e.last for e in same]
        last = max(time or link.last for time, link in zip(times, same, strict=True))
        yield Port(
            port,
            connections=sum(link.connections for link in same if not is_blocked),
            blocked=sum(link.blocked for link in same if is_blocked),
            unanswered=sum(link.unanswered for link in same if not is_blocked),
            last_s=last.timestamp(),
            is_timed=last in times,
            reasons=tuple(dict.fromkeys(reasons)),
            ends=words.few(list(dict.fromkeys(e.name or e.address for e in ends if e.address))),
            excuses=_some(link.excuse for link in same if is_blocked),
            commands=_some(
                words.allow_command(e.source, e.destination, e.protocol, e.port) for e in denied
            ),
            is_partial=any(link.is_partial for link in same),
        )
