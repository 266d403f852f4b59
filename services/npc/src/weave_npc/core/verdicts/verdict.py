"""Decides whether a connection is allowed, and which policy decides.

Both ends count: the egress policies of the source and the ingress policies of the destination.
`weave_policy.tiers` decides each direction.

Addresses are those after the translation of Services.

An address whose pod is unknown matches each Deny rule that some pod could match. If it could match
a Pass rule, and the pod has Deny rules, later Accept rules of the tier count as Pass.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from weave_model.groups import is_group
from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_policy.facts import Pod, Protocol
from weave_policy.policy import (
    Action,
    Direction,
    Names,
    Networks,
    Nodes,
    Peer,
    PodGroup,
    Policy,
    PortName,
    Rule,
    is_port,
)
from weave_policy.tiers import Judgement as Judgement  # noqa: PLC0414 - a part of a decision
from weave_policy.tiers import Reason as Reason  # noqa: PLC0414 - the same
from weave_policy.tiers import judgement


@dataclass(frozen=True, slots=True)
class Flow:
    """The first packet of a connection. ICMP and other protocols have no port here."""

    source: Prefix
    destination: Prefix
    protocol: Protocol | None = None
    port: int = 0
    # The pod that gets a copy, if the destination is a multicast group.
    member: Prefix | None = None
    # The kernel tracks the connection. Then domain names count also after their TTL.
    is_running: bool = field(default=False, compare=False)
    # Domain names that count for the destination, as if the source had looked them up.
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Decision:
    """The answers of both directions. A direction without a pod has none."""

    judgements: tuple[Judgement, ...]

    @property
    def allowed(self) -> bool:
        """Whether the connection may begin."""
        return all(each.allowed for each in self.judgements)


def decide(
    world: World, flow: Flow, local: Mapping[Prefix, Pod] | None = None, *, staged: bool = False
) -> Decision:
    """Decides about the first packet of a connection. Replies are always allowed.

    With `local`, only the policies of these pods count, as on their node.
    With `staged`, all staged policies count as enforced.
    """

    def pod_at(address: Prefix) -> Pod | None:
        if local is not None:
            return local.get(address)
        return next(iter(world.pods_at(address)), None)

    ends = (
        (Direction.EGRESS, flow.source, flow.destination),
        (Direction.INGRESS, flow.member or flow.destination, flow.source),
    )
    return Decision(
        tuple(
            judge(world, pod, direction, far, flow, staged=staged)
            for direction, near, far in ends
            if (pod := pod_at(near)) is not None
        )
    )


def judge(
    world: World, pod: Pod, direction: Direction, far: Prefix, flow: Flow, *, staged: bool = False
) -> Judgement:
    """The answer of one end: `pod` is there, `far` is the other address."""
    policies = [
        policy
        for policy in world.selecting(pod.key, staged=staged)
        if policy.rules(direction) is not None
    ]
    return judge_by(policies, world, pod, direction, far, flow)


def judge_by(
    policies: Sequence[Policy],
    world: World,
    pod: Pod,
    direction: Direction,
    far: Prefix,
    flow: Flow,
) -> Judgement:
    """The same, if these policies select the pod in this order."""
    from_own_node = _is_own_node(world, pod, far)
    if from_own_node and direction is Direction.INGRESS:
        # The kubelet probes its pods; such packets meet no policy at all.
        return Judgement(direction, allowed=True, reason=Reason.OWN_NODE)
    doubts = any(policy.denies(direction) for policy in policies) and world.is_unknown(far)
    matches = _Matcher(world, pod, direction, far, flow, doubts)
    exemption = None
    if from_own_node and not world.strict_node_egress:
        exemption = Reason.OWN_NODE
    elif far in pod.addresses:
        exemption = Reason.SAME_POD
    return judgement(policies, matches, exemption)


@dataclass(frozen=True, slots=True)
class _Matcher:
    """Compares rules with one direction of a flow."""

    world: World
    pod: Pod
    direction: Direction
    far: Prefix
    flow: Flow
    # The pod at `far` is unknown, and there are Deny rules.
    doubts: bool

    def __call__(self, rule: Rule) -> bool:
        """Whether the rule is about this flow."""
        candidates: Iterable[Pod | None] = self.world.pods_at(self.far) or (None,)
        if any(self._matches(rule, candidate) for candidate in candidates):
            return True
        # Any member of a multicast group could have given the port a name.
        return (
            rule.action is Action.DENY
            and self.flow.protocol is Protocol.UDP
            and self._could_name(rule)
            and is_group(self.far)
            and self._could_be_peer(rule)
        )

    def might(self, rule: Rule) -> bool:
        """Whether the rule would be about this flow for some pod at an unknown address."""
        if not self.doubts:
            return False
        owner = self.pod if self.direction is Direction.INGRESS else None
        has_port = self._could_name(rule) or matches_port(rule, self.flow, owner)
        return has_port and self._could_be_peer(rule)

    def _could_name(self, rule: Rule) -> bool:
        """Whether a destination that is not known could have given the port a name of the rule."""
        return (
            self.direction is Direction.EGRESS
            and self.flow.protocol is not None
            and any(isinstance(each, PortName) for each in rule.ports or ())
        )

    def _could_be_peer(self, rule: Rule) -> bool:
        return rule.peers is None or any(
            isinstance(peer, PodGroup) or matches_peer(self.world, peer, self.far, None)
            for peer in rule.peers
        )

    def _matches(self, rule: Rule, candidate: Pod | None) -> bool:
        destination = self.pod if self.direction is Direction.INGRESS else candidate
        return matches_port(rule, self.flow, destination) and (
            rule.peers is None or any(self._is_peer(peer, candidate) for peer in rule.peers)
        )

    def _is_peer(self, peer: Peer, candidate: Pod | None) -> bool:
        if isinstance(peer, Names):
            return any(map(peer.matches, domains_of(self.world, self.flow)))
        return matches_peer(self.world, peer, self.far, candidate)

    def domain(self, rule: Rule) -> str:
        """A name of the destination that the rule lists. Empty: there is none."""
        lists = (peer for peer in rule.peers or () if isinstance(peer, Names))
        found = (filter(peer.matches, domains_of(self.world, self.flow)) for peer in lists)
        return next(chain.from_iterable(found), "")


def domains_of(world: World, flow: Flow) -> Iterator[str]:
    """The names by which a rule can allow a flow."""
    yield from flow.names
    yield from world.lookups.names_for(flow.source, flow.destination, is_running=flow.is_running)


def matches_peer(world: World, peer: Peer, address: Prefix, candidate: Pod | None) -> bool:
    """Whether a peer of a rule is the other end: an address, and the pod that has it, if any."""
    match peer:
        case PodGroup():
            return candidate is not None and world.is_member(candidate.key, peer)
        case Networks():
            return world.overlay.matches(peer, address)
        case Nodes(selector):
            return any(
                address in (*node.addresses, *node.overlay) and selector.matches(node.labels)
                for node in world.nodes.values()
            )
        case Names():
            return address in world.lookups.addresses_of(peer)


def matches_port(rule: Rule, flow: Flow, destination: Pod | None) -> bool:
    """Whether a rule is about the port of a flow, which the destination may have named."""
    if rule.ports is None:
        return True
    for each in rule.ports:  # noqa: SIM110 - `any` takes twice as long
        if is_port(each, flow.protocol, flow.port, destination):
            return True
    return False


def _is_own_node(world: World, pod: Pod, address: Prefix) -> bool:
    node = world.nodes.get(pod.node)
    return node is not None and node.has(address)
