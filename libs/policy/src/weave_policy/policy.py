"""Policies of both kinds in one form.

NetworkPolicy (networking.k8s.io/v1) and ClusterNetworkPolicy (policy.networking.k8s.io) differ in
how they are written and in their tier. A rule is the same for both: an action, the peers it is
about, and the ports.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import NamedTuple, Self

from weave_policy.facts import Pod, Protocol
from weave_policy.networks import Networks as Networks  # noqa: PLC0414 - a kind of peer
from weave_policy.selector import EVERYTHING, Selector

# It marks a policy that only reports.
ANNOTATION = "policy.weave-net.io/stage"


class Direction(enum.StrEnum):
    """The direction of traffic, seen from the selected pod."""

    INGRESS = "ingress"
    EGRESS = "egress"


class Tier(enum.IntEnum):
    """Tiers in the order in which they are asked."""

    ADMIN = 0
    NETWORK_POLICY = 1
    BASELINE = 2


class Action(enum.StrEnum):
    """What a rule does with the traffic it matches."""

    ACCEPT = "Accept"
    DENY = "Deny"
    # Skips the rest of the tier.
    PASS = "Pass"  # noqa: S105 - the name in the API


@dataclass(frozen=True, slots=True, eq=False)
class PodGroup:
    """Pods with certain labels, in the named namespace or in all that the selector matches."""

    namespaces: str | Selector
    pods: Selector
    # Each event looks up many groups.
    _hash: int = field(init=False, repr=False)
    _digest: str = field(init=False, repr=False, default="")

    def __post_init__(self) -> None:
        object.__setattr__(self, "_hash", hash((self.namespaces, self.pods)))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, PodGroup) or self._hash != other._hash:
            return False
        is_shared = self.pods is other.pods and self.namespaces == other.namespaces
        return is_shared or self.digest == other.digest

    @property
    def digest(self) -> str:
        """It stands for the group. A selector can have a megabyte, and each rule may name it."""
        if not self._digest:
            where = self.namespaces
            text = f"={where}" if isinstance(where, str) else f"~{where.definition()}"
            digest = blake2b(f"{text}/{self.pods.definition()}".encode(), digest_size=16)
            object.__setattr__(self, "_digest", digest.hexdigest())
        return self._digest


# It lacks pods whose namespace is not known.
ALL_PODS = PodGroup(EVERYTHING, EVERYTHING)


@dataclass(frozen=True, slots=True)
class Nodes:
    """The addresses of all nodes with certain labels."""

    selector: Selector


@dataclass(frozen=True, slots=True)
class Names:
    """The addresses that pods look up for domain names. `patterns` are normal and sorted."""

    patterns: tuple[str, ...]

    @classmethod
    def of(cls, listed: Iterable[str]) -> Self:
        """The names as a policy lists them."""
        return cls(tuple(sorted(set(map(normal_name, listed)))))

    def matches(self, name: str) -> bool:
        """Whether a name is one of these. A first label `*` stands for one or more labels."""
        name = normal_name(name)
        return any(
            name[1:].endswith(each[1:]) if each.startswith("*.") else name == each
            for each in self.patterns
        )

    def __str__(self) -> str:
        return ", ".join(self.patterns)


def normal_name(name: str) -> str:
    """A domain name in lower case, without the final dot."""
    return name.lower().removesuffix(".")


Peer = PodGroup | Networks | Nodes | Names
# The time of the creation, which has whole seconds, and the resource version. The oldest is least.
Age = tuple[str, int]


@dataclass(frozen=True, slots=True)
class PortRange:
    """Ports of one protocol, both ends included."""

    protocol: Protocol
    first: int = 0
    last: int = 0xFFFF

    @property
    def is_single(self) -> bool:
        """Whether it is one port."""
        return self.first == self.last

    def __post_init__(self) -> None:
        if not 0 <= self.first <= self.last <= 0xFFFF:
            raise ValueError(f"ports {self.first} to {self.last} are not between 0 and 65535")

    def contains(self, protocol: Protocol, port: int) -> bool:
        """Whether the port is one of these."""
        return protocol is self.protocol and self.first <= port <= self.last

    def __str__(self) -> str:
        if (self.first, self.last) == (0, 0xFFFF):
            return f"{self.protocol}"
        ports = str(self.first) if self.first == self.last else f"{self.first}-{self.last}"
        return f"{self.protocol} {ports}"


@dataclass(frozen=True, slots=True)
class PortName:
    """A port that each destination pod defines for itself. Without a protocol any will do."""

    name: str
    protocol: Protocol | None = None

    def contains(self, protocol: Protocol, port: int, destination: Pod | None) -> bool:
        """Whether the destination has given this port the name."""
        return destination is not None and any(
            named.name == self.name
            and named.number == port
            and named.protocol is protocol
            and self.protocol in (None, protocol)
            for named in destination.ports
        )

    def __str__(self) -> str:
        return f"port {self.name!r}"


def is_port(
    entry: PortRange | PortName, protocol: Protocol | None, port: int, destination: Pod | None
) -> bool:
    """Tells whether an entry of a rule has a port. ICMP has no protocol here, and no port."""
    if protocol is None:
        return False
    if isinstance(entry, PortRange):
        return entry.contains(protocol, port)
    return entry.contains(protocol, port, destination)


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule. None stands for all peers, or all ports and protocols; empty for none of them."""

    action: Action
    peers: tuple[Peer, ...] | None = None
    ports: tuple[PortRange | PortName, ...] | None = None
    name: str = ""


class PolicyRef(NamedTuple):
    """Which object a policy is. `namespace` is empty for those of the whole cluster."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return (
            f"{self.kind} {self.namespace}/{self.name}"
            if self.namespace
            else f"{self.kind} {self.name}"
        )


@dataclass(frozen=True, slots=True)
class Policy:
    """One policy object. A direction is None if the policy does not mention it."""

    ref: PolicyRef
    tier: Tier
    subject: PodGroup
    ingress: tuple[Rule, ...] | None = None
    egress: tuple[Rule, ...] | None = None
    # The lowest comes first. Equal ones are sorted by name.
    priority: int = 0
    # It reports what it would block, and blocks nothing.
    is_staged: bool = False
    # It is asked for a pod that it may not select at all, see `presumed`.
    is_presumed: bool = False
    age: Age = field(default=("", 0), compare=False)

    def rules(self, direction: Direction) -> tuple[Rule, ...] | None:
        """The rules for one direction."""
        return self.ingress if direction is Direction.INGRESS else self.egress

    def denies(self, direction: Direction) -> bool:
        """Whether it has a Deny rule for a direction."""
        if self.tier is Tier.NETWORK_POLICY:
            return False
        return any(rule.action is Action.DENY for rule in self.rules(direction) or ())

    @property
    def names(self) -> frozenset[Names]:
        """Its lists of domain names."""
        if self.tier is Tier.NETWORK_POLICY:
            return frozenset()
        peers = (peer for rule in self.egress or () for peer in rule.peers or ())
        return frozenset(peer for peer in peers if isinstance(peer, Names))

    def presumed(self) -> Policy:
        """The policy for a pod that it might select: only Deny rules match. All keep their
        numbers."""
        ingress, egress = (
            tuple(
                rule if rule.action is Action.DENY else replace(rule, peers=())
                for rule in self.rules(direction) or ()
            )
            or None
            for direction in Direction
        )
        return replace(self, ingress=ingress, egress=egress, is_presumed=True)

    def closed(self) -> Policy:
        """Returns what stands for a refused policy. It allows nothing that the policy forbids.

        A NetworkPolicy isolates its pods. Otherwise each direction with Deny or Pass denies all.
        """
        ingress, egress = (
            None
            if (rules := self.rules(direction)) is None
            else (Rule(Action.DENY),) * any(rule.action is not Action.ACCEPT for rule in rules)
            for direction in Direction
        )
        return replace(self, ingress=ingress, egress=egress)

    @property
    def order(self) -> tuple[int, int, PolicyRef]:
        """Policies are asked in this order."""
        return self.tier, self.priority, self.ref


# The problem of a refused policy begins with this.
REFUSED = "refused, because "
# The errors from an object with an unexpected structure.
MALFORMED = (AttributeError, KeyError, TypeError, ValueError)


def reason_of(error: Exception) -> str:
    """The reason why a part cannot be read."""
    return str(error) if isinstance(error, ValueError) else "it has an unknown form"


def unknown_fields(spec: Mapping[str, object], *known: str) -> list[str]:
    """A problem for each field of a spec that is neither a direction nor one of `known`."""
    unknown = sorted(spec.keys() - {*Direction, *known})
    return [f"spec: unknown field {name!r}; it is not enforced" for name in unknown]


class Parsed(NamedTuple):
    """A policy, and what of the object could not be understood.

    A policy with problems allows less than it says, never more.
    """

    policy: Policy
    problems: tuple[str, ...] = ()


def pod_groups(policy: Policy) -> Iterable[PodGroup]:
    """All groups of pods that a policy names."""
    yield policy.subject
    for rules in (policy.ingress, policy.egress):
        for rule in rules or ():
            yield from (peer for peer in rule.peers or () if isinstance(peer, PodGroup))


def refused(policy: Policy, reason: str) -> Parsed:
    """Returns the closed form of a policy, with a problem that gives the reason."""
    closed = policy.closed()
    if policy.tier is Tier.NETWORK_POLICY:
        effect = "it isolates its pods and allows nothing"
    elif denied := [direction for direction in Direction if closed.denies(direction)]:
        effect = f"it denies all {' and '.join(denied)} of its pods"
    else:
        effect = "it accepts nothing"
    return Parsed(closed, (f"{REFUSED}{reason}; {effect}",))
