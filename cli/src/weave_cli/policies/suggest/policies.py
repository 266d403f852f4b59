"""Finds the parts of policies that allow the connections of workloads.

`weave_policy` reads and matches them, as it does for npc. This adds the place of each part in its
object, and indexes for thousands of them.
"""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from weave_cli.policies.record.facts import Object, Port
from weave_cli.policies.suggest.selectors import Index, Selector
from weave_cli.policies.suggest.workloads import NAMESPACE_NAME, Workloads
from weave_model.prefix import Family, Prefix
from weave_model.workloads import JOB_NAME, Workload, stable_labels
from weave_policy import cluster_policy, network_policy
from weave_policy import policy as model
from weave_policy.facts import Pod, Protocol
from weave_policy.files.manifests import parse_policy, without_nulls
from weave_policy.files.schemas import Path as Path  # noqa: PLC0414 - rules are listed by it
from weave_policy.groups import is_member
from weave_policy.policy import Names, Networks, Nodes, Peer, PodGroup, PortName, PortRange, Tier

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
# None stands for all ports.
Ports = PortRange | PortName | None

PLAIN, CLUSTER = network_policy.KIND, cluster_policy.KIND
INGRESS, EGRESS = "ingress", "egress"
# The key of the peers in a rule.
WAYS = {INGRESS: "from", EGRESS: "to"}
ACCEPT, DENY, PASS = model.Action.ACCEPT, model.Action.DENY, model.Action.PASS
STAGE = model.ANNOTATION
# So `kubectl apply` replaces no policy that a person has written.
PREFIX = "suggested-"
# That of the policies for one call. They get no further rule, so that a second run replaces none.
CALL_PREFIX = "weave-allow-"
_PROTOCOLS = {each.value: each for each in Protocol}


class Block(NamedTuple):
    """Addresses."""

    network: Network
    exceptions: tuple[Network, ...] = ()

    @classmethod
    @lru_cache(1 << 16)
    def of(cls, cidr: str, exceptions: tuple[str, ...] = ()) -> Block:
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
        return as_peer(self).covers(as_peer(other))


@lru_cache(1 << 16)
def as_peer(block: Block) -> Networks:
    """Returns the same addresses as a rule has them."""
    first, *holes = (
        Prefix(Family(each.version), int(each.network_address), each.prefixlen)
        for each in (block.network, *block.exceptions)
    )
    return Networks((first,), tuple(holes))


def is_within(inner: Network, outer: Network) -> bool:
    """Whether all addresses of the first are in the second."""
    return inner.prefixlen >= outer.prefixlen and inner.network_address in outer


# The other end of a connection. A text is a domain name.
End = Workload | Block | str


def with_example(ends: Sequence[End]) -> Sequence[End]:
    """An outside server whose addresses are not known has one of RFC 5737."""
    return [each for each in ends if not isinstance(each, str)] or [Block.of("198.51.100.1")]


def has_port(entry: Ports, port: Port, server: Pod | None) -> bool:
    """Tells whether an entry of a rule is about a port, which the server may have named."""
    return entry is None or model.is_port(entry, _PROTOCOLS.get(port[0]), port[1], server)


@dataclass(eq=False, slots=True)
class Rule:
    """Peers and ports are listed by their paths in it. An empty path means that it names none."""

    policy: Policy
    direction: str
    at: int
    action: model.Action
    # None: all. Each has one block or one name.
    peers: dict[Path, Peer | None]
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
    """`namespace` is for an object without one. A part that npc cannot read fails closed."""

    def __init__(self, raw: Object, namespace: str = "", *, is_editable: bool = True) -> None:
        self.raw, self.plain, self.is_editable = raw, without_nulls(raw), is_editable
        self.parsed, self.problems = parse_policy(self.plain, namespace)
        self.kind, _, self.name = self.parsed.ref
        self.annotations = self.plain["metadata"].get("annotations", {})
        self.is_admin, self.priority = self.parsed.tier is Tier.ADMIN, self.parsed.priority
        self.subject = _by_name(self.parsed.subject)
        # That of a ClusterNetworkPolicy is empty, unless its subject names one.
        self.namespace = namespace_of(self.subject)
        listed = {e.value: self.parsed.rules(e) for e in model.Direction}
        self._listed = {way: rules for way, rules in listed.items() if rules is not None}
        self.directions = set(self._listed) or {EGRESS}

    def __str__(self) -> str:
        return str(self.parsed.ref)

    @cached_property
    def rules(self) -> list[Rule]:
        """Those that have an effect."""
        return [
            self._rule(w, *each) for w, rules in self._listed.items() for each in enumerate(rules)
        ]

    @cached_property
    def has_blocks(self) -> bool:
        """Whether a rule has addresses."""
        return any(isinstance(e, Networks) for rule in self.rules for e in rule.peers.values())

    @cached_property
    def keys(self) -> set[str]:
        """Those of the labels by which it selects pods."""
        return {e.key for group in model.pod_groups(self.parsed) for e in group.pods.requirements}

    @property
    def is_suggested(self) -> bool:
        """Whether its name says that these commands have written it, and npc can read it."""
        is_ours = self.name.startswith((PREFIX, CALL_PREFIX))
        return is_ours and bool(self.namespace) and not self.problems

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
            pod = known.pods(server)[0] if isinstance(server, Workload) else None
            # Each peer and each port is in some hit. All their pairs could be millions.
            first: dict[Rule, list[Path]] = {}
            for rule, peer in self._peers[direction].find(known, end):
                if (paths := first.get(rule)) is None:
                    paths = [path for path, each in rule.ports.items() if has_port(each, port, pod)]
                    first[rule] = paths[:1]
                yield from (Hit(rule, peer, path) for path in paths)

    @cached_property
    def _peers(self) -> dict[str, _Peers]:
        return {w: _Peers(e for e in self.rules if e.direction == w) for w in self.directions}

    def _rule(self, direction: str, at: int, rule: model.Rule) -> Rule:
        way, field = WAYS[direction], "ports" if self.kind == PLAIN else "protocols"
        peers: dict[Path, Peer | None] = {}
        if self.problems or self._is_in_order(direction, at, rule):
            # After a problem, what npc makes of the rule has no place in the object.
            parts = (part for each in rule.peers or () for part in _single(each))
            peers |= {(way, number): each for number, each in enumerate(parts)}
            ports: Iterable[Ports] = rule.ports or ()
        else:
            raw, is_plain = self.plain["spec"][direction][at], self.kind == PLAIN
            for number, each in enumerate(raw.get(way, ())):
                peers |= {(way, number, *path): peer for path, peer in self._entries(each)}
            parse = network_policy.parse_port if is_plain else cluster_policy.parse_port
            ports = map(parse, raw.get(field, ()))
        is_opaque = bool(self.problems) or any(
            isinstance(each, Nodes) or (isinstance(each, PodGroup) and is_per_pod(each))
            for each in (self.subject, *peers.values())
        )
        return Rule(
            self,
            direction,
            at,
            rule.action,
            {(): None} if rule.peers is None else peers,
            {(): None} if rule.ports is None else {(field, n): e for n, e in enumerate(ports)},
            is_opaque,
        )

    def _is_in_order(self, direction: str, at: int, rule: model.Rule) -> bool:
        """Whether npc has joined or moved no entry, so that none must be read again."""
        raw, peers = self.plain["spec"][direction][at], rule.peers or ()
        counts = len(raw.get(WAYS[direction], ())), len(raw.get("ports", ()))
        has_pods = self.kind == PLAIN and all(isinstance(each, PodGroup) for each in peers)
        return has_pods and counts == (len(peers), len(rule.ports or ()))

    def _entries(self, raw: Object) -> Iterator[tuple[Path, Peer]]:
        if self.kind == PLAIN:
            yield (), _single(network_policy.parse_peer(raw, self.namespace))[0]
        elif key := next((each for each in ("networks", "domainNames") if each in raw), ""):
            for at, each in enumerate(raw[key]):
                yield (key, at), cluster_policy.parse_peer({key: [each]})
        else:
            yield (), _single(cluster_policy.parse_peer(raw))[0]


class Policies:
    """Finds those of a workload."""

    def __init__(self, known: Workloads, listed: Iterable[Policy] = ()) -> None:
        self.known = known
        self.listed = list(listed)
        self._index = Index[Policy]()
        self._whole: dict[Workload, list[Policy]] = {}
        self._selecting: dict[Workload, list[Policy]] = {}
        for policy in self.listed:
            self._index.add(policy.subject, policy)

    def selecting(self, own: Workload) -> list[Policy]:
        """Those that select some of its pods, by their priorities."""
        if own not in self._selecting:
            self._selecting[own] = self.of_pods(self.known.pods(own))
        return self._selecting[own]

    def of_pods(self, pods: Sequence[Pod]) -> list[Policy]:
        """Those that select any of these pods, by their priorities."""
        found = self._index.find(pods, self.known.namespaces)
        return sorted(found, key=lambda each: (each.priority, each.name))

    def selecting_all(self, own: Workload) -> list[Policy]:
        """Those that select all of its pods: the next ones, and those that run."""
        if own not in self._whole:
            pods, near = (*self.known.pods(own), *self.known.present(own)), self.known.namespaces
            self._whole[own] = [
                e for e in self.selecting(own) if all(is_member(p, e.subject, near) for p in pods)
            ]
        return self._whole[own]

    def isolating(self, own: Workload, direction: str) -> list[Policy]:
        """The NetworkPolicies that deny its pods whatever no rule allows."""
        return [e for e in self.selecting_all(own) if e.kind == PLAIN and direction in e.directions]

    def hits(self, own: Workload, direction: str, end: End, port: Port) -> list[Hit]:
        """Those in all rules that accept, but not in the Baseline tier."""
        counting = [each for each in self.selecting(own) if each.kind == PLAIN or each.is_admin]

        def accepting(end: End) -> list[Hit]:
            found = (hit for e in counting for hit in e.hits(self.known, own, direction, end, port))
            return [hit for hit in found if hit.rule.action is ACCEPT]

        if not isinstance(end, Workload) or not any(each.has_blocks for each in counting):
            return accepting(end)
        # Blocks match pods, too. They stand for a workload if they have each address it can get.
        by_range = [accepting(Block.of(each)) for each in self.known.ranges]
        by_block = (hit for hits in by_range for hit in hits if hit.peer and all(by_range))
        return [*accepting(end), *by_block]


class _Peers:
    """Those of one direction of a policy. A server may have thousands."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self._all: list[tuple[Rule, Path]] = []
        self._pods = Index[tuple[Rule, Path]]()
        # By the length and the leading bits of a block, or by a name.
        self._others: defaultdict[object, list[tuple[Rule, Path]]] = defaultdict(list)
        self._lengths: set[int] = set()
        for rule in rules:
            for path, peer in rule.peers.items():
                if peer is None:
                    self._all.append((rule, path))
                elif isinstance(peer, PodGroup):
                    self._pods.add(peer, (rule, path))
                elif isinstance(peer, Networks):
                    self._others[_start(peer.listed[0], peer.listed[0].length)].append((rule, path))
                    self._lengths.add(peer.listed[0].length)
                elif isinstance(peer, Names):
                    self._others[peer.patterns[0]].append((rule, path))

    def find(self, known: Workloads, end: End) -> Iterator[tuple[Rule, Path]]:
        yield from self._all
        if isinstance(end, Workload):
            yield from self._pods.find(known.pods(end), known.namespaces)
        elif isinstance(end, Block):
            wanted = as_peer(end)
            for length in (each for each in self._lengths if each <= wanted.listed[0].length):
                for rule, path in self._others.get(_start(wanted.listed[0], length), ()):
                    if isinstance(peer := rule.peers[path], Networks) and peer.covers(wanted):
                        yield rule, path
        else:
            wildcards = (f"*{end[at:]}" for at, letter in enumerate(end) if letter == ".")
            for name in dict.fromkeys((end, *wildcards)):
                for rule, path in self._others.get(name, ()):
                    if isinstance(peer := rule.peers[path], Names) and peer.matches(end):
                        yield rule, path


def subject_of(namespace: str, selector: Selector) -> PodGroup:
    """As `Policy.subject` has these pods."""
    return PodGroup(namespace, selector.parsed)


def namespace_of(group: PodGroup) -> str:
    """Returns the only namespace in which a group can have pods. Empty: there are several."""
    if isinstance(group.namespaces, str):
        return group.namespaces
    named = (
        e for e in group.namespaces.requirements if (e.key, e.operator) == (NAMESPACE_NAME, "In")
    )
    return min((min(each.values) for each in named if len(each.values) == 1), default="")


def is_per_pod(group: PodGroup) -> bool:
    """Tells whether it looks at a label that differs between the pods of a workload."""
    keys = {each.key for each in group.pods.requirements} - {JOB_NAME}
    return len(stable_labels(Workload("", "", ""), dict.fromkeys(keys, ""))) < len(keys)


def value_at(raw: Any, path: Path) -> Any:
    """A part of an object."""
    for step in path:
        raw = raw[step]
    return raw


def _by_name(group: PodGroup) -> PodGroup:
    """A selector that only names a namespace becomes that name, which an index can use."""
    where = group.namespaces
    name = not isinstance(where, str) and len(where.requirements) == 1 and namespace_of(group)
    return PodGroup(name, group.pods) if name else group


def _single(peer: Peer) -> Sequence[Peer]:
    if isinstance(peer, Networks) and not peer.holes:
        return [Networks((each,)) for each in peer.listed]
    if isinstance(peer, Names):
        return [Names((each,)) for each in peer.patterns]
    return [_by_name(peer) if isinstance(peer, PodGroup) else peer]


def _start(block: Prefix, length: int) -> tuple[int, int]:
    return length, block.address >> max(0, block.family.octets * 8 - length)
