"""Reads policies that exist, and finds the parts of their rules that allow a connection.

This decides only which rules to write or to list. The dry run of the nodes checks the result.
"""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

import msgspec

from weave_cli.policies.record.facts import Labels, Object, Port
from weave_cli.policies.suggest.selectors import Index, Selector
from weave_cli.policies.suggest.workloads import NAMESPACE_NAME, OF_NAMESPACE, Workloads
from weave_model.workloads import Workload

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
# The keys and positions that lead to a value.
Path = tuple[str | int, ...]

PLAIN, CLUSTER = "NetworkPolicy", "ClusterNetworkPolicy"
INGRESS, EGRESS = "ingress", "egress"
# The key of the peers in a rule.
WAYS = {INGRESS: "from", EGRESS: "to"}
ACCEPT, DENY, PASS = "Accept", "Deny", "Pass"
STAGE = "policy.weave-net.io/stage"
# So `kubectl apply` replaces no policy that a person has written.
PREFIX = "suggested-"
# That of the policies for one call. They get no further rule, so that a second run replaces none.
CALL_PREFIX = "weave-allow-"


class Block(NamedTuple):
    """Addresses."""

    network: Network
    exceptions: tuple[Network, ...] = ()

    @classmethod
    def of(cls, cidr: str, exceptions: Iterable[str] = ()) -> Block:
        """Raises ValueError."""
        first, *rest = (ipaddress.ip_network(each, strict=False) for each in (cidr, *exceptions))
        return cls(first, tuple(rest))

    @property
    def is_single(self) -> bool:
        """Whether it is one address."""
        return self.network.num_addresses == 1

    @property
    def order(self) -> tuple[int, int, int]:
        """IPv4 comes first."""
        return self.network.version, int(self.network.network_address), self.network.prefixlen

    def contains(self, other: Block) -> bool:
        """Whether it has all addresses of the other one."""
        return is_within(other.network, self.network) and all(
            any(is_within(hole, each) for each in other.exceptions)
            for hole in self.exceptions
            if hole.version == other.network.version and hole.overlaps(other.network)
        )


def is_within(inner: Network, outer: Network) -> bool:
    """Whether all addresses of the first are in the second."""
    return inner.prefixlen >= outer.prefixlen and inner.network_address in outer


# The other end of a connection. A text is a domain name.
End = Workload | Block | str


def with_example(ends: Sequence[End]) -> Sequence[End]:
    """An outside server whose addresses are not known has one of RFC 5737."""
    return [each for each in ends if not isinstance(each, str)] or [Block.of("198.51.100.1")]


class _Strict(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """A mistyped key would turn a rule into one that allows everything."""


class _Expression(_Strict):
    key: str
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"]
    values: list[str] | None = None


class _Selector(_Strict):
    match_labels: dict[str, str] | None = None
    match_expressions: list[_Expression] | None = None


class _Pods(_Strict):
    namespace_selector: _Selector | None = None
    pod_selector: _Selector | None = None


class _Block(_Strict):
    cidr: str
    exceptions: list[str] | None = msgspec.field(name="except", default=None)


class _Peer(_Pods):
    ip_block: _Block | None = None
    # Those of a ClusterNetworkPolicy.
    namespaces: _Selector | None = None
    pods: _Pods | None = None
    nodes: _Selector | None = None
    networks: list[str] = []
    domain_names: list[str] = []


class _Port(_Strict):
    protocol: Literal["TCP", "UDP", "SCTP"] | None = None
    port: int | str | None = None
    end_port: int | None = None


class _Range(_Strict):
    start: int
    end: int


class _Number(_Strict):
    number: int | None = None
    range: _Range | None = None


class _Destination(_Strict):
    destination_port: _Number | None = None


class _Protocol(_Strict):
    tcp: _Destination | None = None
    udp: _Destination | None = None
    sctp: _Destination | None = None
    destination_named_port: str | None = None


class _Rule(_Strict):
    sources: list[_Peer] | None = msgspec.field(name="from", default=None)
    to: list[_Peer] | None = None
    ports: list[_Port] | None = None
    name: str = ""
    action: Literal["Accept", "Deny", "Pass"] = "Accept"
    protocols: list[_Protocol] | None = None


class _Spec(_Strict):
    pod_selector: _Selector | None = None
    policy_types: list[Literal["Ingress", "Egress"]] | None = None
    ingress: list[_Rule] | None = None
    egress: list[_Rule] | None = None
    subject: _Peer | None = None
    tier: str = ""
    priority: int = 0


class _Metadata(msgspec.Struct):
    name: str
    namespace: str | None = None
    annotations: dict[str, str] | None = None


class _Policy(msgspec.Struct):
    metadata: _Metadata
    spec: _Spec | None = None


class Ports(NamedTuple):
    """An entry of a rule. Without a protocol, it is about all."""

    protocol: str = ""
    first: int = 0
    last: int = 65535
    name: str = ""

    def has(self, port: Port, named: Mapping[str, int]) -> bool:
        """`named` are the ports of the server."""
        is_in = named.get(self.name) == port[1] if self.name else self.first <= port[1] <= self.last
        return is_in and self.protocol in ("", port[0])


@dataclass(eq=False, slots=True)
class Rule:
    """Peers and ports are listed by their paths in it. An empty path means that it names none."""

    policy: Policy
    direction: str
    at: int
    action: str
    # None: all. A selector of nodes is missing.
    peers: dict[Path, Selector | Block | str | None]
    ports: dict[Path, Ports]
    # It selects nodes or single pods, so workloads do not tell whether it is used.
    is_opaque: bool

    def __str__(self) -> str:
        return f"{self.direction} rule {self.at + 1} of {self.policy}"


class Hit(NamedTuple):
    """The parts of a rule that match a connection."""

    rule: Rule
    peer: Path
    port: Path


class Policy:
    """`namespace` is for an object without one. Raises ValueError, with a path after ` - at `."""

    def __init__(self, raw: Object, namespace: str = "", *, is_editable: bool = True) -> None:
        found = msgspec.convert(raw, _Policy)
        spec = found.spec or _Spec()
        self.raw, self.is_editable = raw, is_editable
        self.kind: str = raw["kind"]
        self.name, self.annotations = found.metadata.name, found.metadata.annotations or {}
        self.is_admin, self.priority = self.kind == CLUSTER and spec.tier == "Admin", spec.priority
        if self.kind == PLAIN:
            namespace = found.metadata.namespace or namespace
            self.subject = _pods(_Pods(pod_selector=spec.pod_selector), namespace)
            implied = {INGRESS, EGRESS} if spec.egress else {INGRESS}
            self.directions = {each.lower() for each in spec.policy_types or ()} or implied
        else:
            self.subject = _group(spec.subject or _Peer(), "")
            self.directions = {each for each in WAYS if getattr(spec, each)} or {EGRESS}
        # That of a ClusterNetworkPolicy is empty, unless its subject names one.
        self.namespace = dict(self.subject.labels).get(OF_NAMESPACE + NAMESPACE_NAME, "")
        self.rules = [
            self._rule(direction, at, each)
            for direction in WAYS
            for at, each in enumerate(getattr(spec, direction) or ())
            if direction in self.directions
        ]
        self._peers = {direction: _Peers() for direction in self.directions}
        for rule in self.rules:
            self._peers[rule.direction].add(rule)

    def __str__(self) -> str:
        return f"{self.kind} {f'{self.namespace}/' * (self.kind == PLAIN)}{self.name}"

    @property
    def is_suggested(self) -> bool:
        """Whether its name says that these commands have written it."""
        return self.name.startswith((PREFIX, CALL_PREFIX)) and bool(self.namespace)

    @property
    def is_for_one_call(self) -> bool:
        """Whether `policy allow` has written it."""
        return self.name.startswith(CALL_PREFIX)

    def hits(
        self, known: Workloads, own: Workload, direction: str, end: End, port: Port
    ) -> Iterator[Hit]:
        """`own` is a workload that it selects."""
        if direction in self.directions:
            server = own if direction == INGRESS else end
            named = known.named_ports(server) if isinstance(server, Workload) else {}
            for rule, peer in self._peers[direction].find(known, end):
                for path, ports in rule.ports.items():
                    if ports.has(port, named):
                        yield Hit(rule, peer, path)

    def _rule(self, direction: str, at: int, rule: _Rule) -> Rule:
        way, peers = WAYS[direction], dict[Path, Selector | Block | str | None]()
        listed = rule.sources if direction == INGRESS else rule.to
        try:
            if (rule.to if direction == INGRESS else rule.sources) is not None:
                raise ValueError(f"the peers of a rule for {direction} belong below `{way}`")
            for number, peer in enumerate(listed or ()):
                for path, found in _entries(peer, self.namespace if self.kind == PLAIN else ""):
                    peers[way, number, *path] = found
        except ValueError as error:
            raise ValueError(f"{error} - at `$.spec.{direction}[{at}]`") from error
        ports = dict(_ports(rule)) or {(): Ports()}
        is_opaque = any(each.nodes is not None for each in listed or ()) or any(
            isinstance(each, Selector) and each.is_per_pod
            for each in (self.subject, *peers.values())
        )
        return Rule(
            self, direction, at, rule.action, peers if listed else {(): None}, ports, is_opaque
        )


class Policies:
    """Finds those of a workload."""

    def __init__(self, known: Workloads, listed: Iterable[Policy] = ()) -> None:
        self.known = known
        self.listed = list(listed)
        self._index = Index[Policy]()
        self._selecting: dict[Workload, list[Policy]] = {}
        for policy in self.listed:
            self._index.add(policy.subject, policy)

    def selecting(self, own: Workload) -> list[Policy]:
        """Those that select some of its pods, by their priorities."""
        if own not in self._selecting:
            found = self._index.find(self.known.labels(own))
            self._selecting[own] = sorted(found, key=lambda each: (each.priority, each.name))
        return self._selecting[own]

    def selecting_all(self, own: Workload) -> list[Policy]:
        """Those that select all of its pods."""
        labels = self.known.labels(own)
        return [each for each in self.selecting(own) if all(map(each.subject.matches, labels))]

    def isolating(self, own: Workload, direction: str) -> list[Policy]:
        """The NetworkPolicies that deny its pods whatever no rule allows."""
        return [e for e in self.selecting_all(own) if e.kind == PLAIN and direction in e.directions]

    def hits(self, own: Workload, direction: str, end: End, port: Port) -> list[Hit]:
        """Those in all rules that accept, but not in the Baseline tier."""
        counting = (each for each in self.selecting(own) if each.kind == PLAIN or each.is_admin)
        found = (hit for e in counting for hit in e.hits(self.known, own, direction, end, port))
        return [hit for hit in found if hit.rule.action == ACCEPT]

    def deciding(
        self, own: Workload, direction: str, ends: Sequence[End], port: Port
    ) -> Hit | None:
        """The rule of a ClusterNetworkPolicy that decides about one of these forms of an end."""
        for is_admin in (True,) if self.isolating(own, direction) else (True, False):
            tier = (e for e in self.selecting(own) if e.kind == CLUSTER and e.is_admin is is_admin)
            for policy in tier:
                hits = [
                    e for end in ends for e in policy.hits(self.known, own, direction, end, port)
                ]
                if (hit := min(hits, key=lambda e: e.rule.at, default=None)) is None:
                    continue
                if hit.rule.action in (ACCEPT, DENY):
                    return hit
                break
        return None


class _Peers:
    """Those of one direction of a policy. A server may have thousands."""

    def __init__(self) -> None:
        self._all: list[tuple[Rule, Path]] = []
        self._pods = Index[tuple[Rule, Path]]()
        self._others: defaultdict[Network | str, list[tuple[Rule, Path]]] = defaultdict(list)
        self._lengths: set[int] = set()

    def add(self, rule: Rule) -> None:
        for path, peer in rule.peers.items():
            if peer is None:
                self._all.append((rule, path))
            elif isinstance(peer, Selector):
                self._pods.add(peer, (rule, path))
            elif isinstance(peer, Block):
                self._others[peer.network].append((rule, path))
                self._lengths.add(peer.network.prefixlen)
            else:
                self._others[peer].append((rule, path))

    def find(self, known: Workloads, end: End) -> Iterator[tuple[Rule, Path]]:
        yield from self._all
        if isinstance(end, Workload):
            yield from self._pods.find(known.labels(end))
        elif isinstance(end, Block):
            for length in (each for each in self._lengths if each <= end.network.prefixlen):
                for rule, path in self._others.get(end.network.supernet(new_prefix=length), ()):
                    if isinstance(block := rule.peers[path], Block) and block.contains(end):
                        yield rule, path
        else:
            wildcards = (f"*{end[at:]}" for at, letter in enumerate(end) if letter == ".")
            for name in dict.fromkeys((end, *wildcards)):
                yield from self._others.get(name, ())


def subject_of(namespace: str, selector: Selector) -> Selector:
    """As `Policy.subject` has these pods."""
    labels: Labels = {OF_NAMESPACE + NAMESPACE_NAME: namespace, **dict(selector.labels)}
    return Selector(tuple(sorted(labels.items())), selector.present, selector.absent)


def value_at(raw: Any, path: Path) -> Any:
    """A part of an object."""
    for step in path:
        raw = raw[step]
    return raw


def _entries(peer: _Peer, namespace: str) -> Iterator[tuple[Path, Selector | Block | str]]:
    if peer.ip_block:
        yield (), Block.of(peer.ip_block.cidr, peer.ip_block.exceptions or ())
    elif peer.networks or peer.domain_names:
        yield from ((("networks", at), Block.of(each)) for at, each in enumerate(peer.networks))
        for at, name in enumerate(peer.domain_names):
            yield ("domainNames", at), name.lower().removesuffix(".")
    elif peer.nodes is None:
        yield (), _group(peer, namespace)


def _group(peer: _Peer, namespace: str) -> Selector:
    if peer.namespaces is not None:
        return _pods(_Pods(namespace_selector=peer.namespaces), "")
    return _pods(peer.pods or peer, namespace)


def _pods(pods: _Pods, namespace: str) -> Selector:
    own = _Selector(match_labels={NAMESPACE_NAME: namespace} if namespace else {})
    both = (OF_NAMESPACE, pods.namespace_selector or own), ("", pods.pod_selector or _Selector())
    labels = [(at + k, v) for at, each in both for k, v in (each.match_labels or {}).items()]
    by_operator: defaultdict[str, list[tuple[str, frozenset[str]]]] = defaultdict(list)
    for start, selector in both:
        for each in selector.match_expressions or ():
            by_operator[each.operator].append((start + each.key, frozenset(each.values or ())))
    return Selector(
        tuple(sorted(labels)),
        present=tuple(key for key, _ in by_operator["Exists"]),
        absent=tuple(key for key, _ in by_operator["DoesNotExist"]),
        among=tuple(by_operator["In"]),
        outside=tuple(by_operator["NotIn"]),
    )


def _ports(rule: _Rule) -> Iterator[tuple[Path, Ports]]:
    for at, entry in enumerate(rule.ports or ()):
        ports = Ports(entry.protocol or "TCP")
        if isinstance(entry.port, int):
            ports = ports._replace(first=entry.port, last=entry.end_port or entry.port)
        yield ("ports", at), ports._replace(name=entry.port if isinstance(entry.port, str) else "")
    for at, each in enumerate(rule.protocols or ()):
        ports = Ports(name=each.destination_named_port or "")
        for protocol, destination in {"TCP": each.tcp, "UDP": each.udp, "SCTP": each.sctp}.items():
            if destination is not None:
                port = destination.destination_port or _Number()
                span = port.range or _Range(start=port.number or 0, end=port.number or 65535)
                ports = Ports(protocol, span.start, span.end)
        yield ("protocols", at), ports
