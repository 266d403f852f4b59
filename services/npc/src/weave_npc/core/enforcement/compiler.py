"""Policies as chains of rules.

A packet that begins a connection goes through the chains of its source. If they accept it, another
hook sends it through those of its destination. One direction of a pod is one list of chains, the
pod's *profile*:

| chain     | what it has                                          | what follows       |
|-----------|------------------------------------------------------|--------------------|
| first     | the rules of the Admin tier                          | second             |
| second    | jumps to the chains of NetworkPolicies for its port  | the packet drops   |
| or second | without any, the rules of the Baseline tier          | the packet passes  |

Pods that the same policies select share a profile. No chain leads from one direction to the other.
With each new rule the kernel checks all paths through the table, and there would be too many.

A Deny rule about pods gets a second rule for addresses whose pod is unknown; see `verdict`.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import NamedTuple

from weave_model.prefix import Family, Prefix, coalesce
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement import rules
from weave_npc.core.enforcement.rules import (
    ACCEPT,
    AddressIn,
    BlockSet,
    Chain,
    Condition,
    End,
    NameSet,
    NodeSet,
    PodSet,
    PortIn,
    PortIs,
    PortSet,
    Rule,
    SamePod,
    Service,
    ServiceIn,
    ServiceSet,
    ToThisNode,
    Verdict,
    goto,
    jump,
    short_name,
)
from weave_npc.core.facts import Protocol
from weave_npc.core.policies.policy import (
    ALL_PODS,
    Action,
    Direction,
    Names,
    Networks,
    Nodes,
    Peer,
    PodGroup,
    Policy,
    PolicyRef,
    PortName,
    PortRange,
    Tier,
)
from weave_npc.core.policies.policy import Rule as PolicyRule
from weave_npc.core.selector import EVERYTHING

# Chains that are always there.
LOST = "lost"
# Reports new connections of pods that staged policies select, and decides nothing.
STAGED = "staged"
# They label a connection whose packet has reached the chains of its pod, and decide nothing.
JUDGED = {Direction.INGRESS: "judged-ingress", Direction.EGRESS: "judged-egress"}
DROPPED = {Direction.INGRESS: "dropped-ingress", Direction.EGRESS: "dropped-egress"}
_FAR_END = {Direction.INGRESS: End.SOURCE, Direction.EGRESS: End.DESTINATION}
# A node has a few hundred pods, and two profiles for each of them at most.
_KNOWN_PROFILES = 1024

Chains = dict[str, Chain]


def counter_name(ref: PolicyRef) -> str:
    """The counter of the connections that a policy allowed."""
    return short_name("allowed", str(ref))


class Side(NamedTuple):
    """One direction of a pod, with the families in which the pod has addresses."""

    direction: Direction
    families: tuple[Family, ...]


class Compiler:
    """Compiles each NetworkPolicy and each profile once, until a policy changes."""

    def __init__(self, world: World | None = None) -> None:
        self._world = world or World()
        self._compiled: dict[PolicyRef, dict[Side, tuple[Rule, Chain]]] = {}
        self._profiles: dict[Hashable, tuple[str, Chains]] = {}

    def forget(self, ref: PolicyRef) -> None:
        """A policy has changed, or is gone."""
        self._compiled.pop(ref, None)
        self._profiles.clear()

    def profile(self, policies: Sequence[Policy], side: Side) -> tuple[str, Chains]:
        """The chains for a pod that these policies select, and the name of the first.

        `policies` are in the order in which they are asked.
        """
        asked = side, tuple((policy.ref, policy.is_presumed) for policy in policies)
        if asked not in self._profiles:
            if len(self._profiles) >= _KNOWN_PROFILES:
                self._profiles.clear()
            self._profiles[asked] = self._compile(policies, side)
        return self._profiles[asked]

    def _compile(self, policies: Sequence[Policy], side: Side) -> tuple[str, Chains]:
        chains: Chains = {}
        concerned = [policy for policy in policies if policy.rules(side.direction) is not None]
        admin, isolating, baseline = (
            [policy for policy in concerned if policy.tier is tier] for tier in Tier
        )
        admin, baseline = (
            list(map(self._world.overlay.for_packets, tier)) for tier in (admin, baseline)
        )
        sees_node = any(map(judges_own_node, concerned))
        denies = any(policy.denies(side.direction) for policy in concerned)
        tiers = _ClusterTiers(side, self._world.pod_space if denies else Networks(()), chains)
        if isolating:
            second = self._isolation(isolating, side, chains, sees_node=sees_node)
        else:
            second = tiers.chain(baseline, ACCEPT)
        if not admin:
            return _add(chains, side, second), chains
        following = goto(_add(chains, side, second))
        return _add(chains, side, tiers.chain(admin, following)), chains

    def _isolation(
        self, policies: Iterable[Policy], side: Side, chains: Chains, *, sees_node: bool
    ) -> Chain:
        """The tier of NetworkPolicies. It drops each packet that none of them allows."""
        listed = []
        for policy in policies:
            asked, chain = self._policy_chain(policy, side)
            if chain:
                chains[asked.verdict.chain] = chain
                listed.append(asked)
        if sees_node and side.direction is Direction.EGRESS and not self._world.strict_node_egress:
            listed.append(Rule((ToThisNode(),), ACCEPT))
        # The rarest comes last.
        listed += (Rule((SamePod(family),), ACCEPT) for family in side.families)
        return (*listed, Rule((), goto(DROPPED[side.direction])))

    def _policy_chain(self, policy: Policy, side: Side) -> tuple[Rule, Chain]:
        """The chain of a NetworkPolicy, and the rule that leads there."""
        compiled = self._compiled.setdefault(policy.ref, {})
        if side not in compiled:
            policy = self._world.overlay.for_packets(policy)
            counter = counter_name(policy.ref)
            asked = _common_ports(policy, side.direction)
            chain = tuple(
                Rule(tuple(each for each in conditions if each not in asked), ACCEPT, counter)
                for rule in policy.rules(side.direction) or ()
                for conditions in _conditions(rule, side, policy.subject)
            )
            compiled[side] = Rule(asked, jump(chain_name(side, chain))), chain
        return compiled[side]


def _common_ports(policy: Policy, direction: Direction) -> tuple[Condition, ...]:
    """The condition for a jump to a policy's chain, because most policies are about other ports."""
    ports: set[PortRange] = set()
    for rule in policy.rules(direction) or ():
        for port in rule.ports if rule.ports is not None else (None,):
            if not isinstance(port, PortRange) or not port.is_single:
                return ()
            ports.add(port)
    [asked] = _ports(ports) if ports else [()]
    return asked


def judges_own_node(policy: Policy, *, is_strict: bool = False) -> bool:
    """Whether a policy can forbid a pod to reach its own node."""
    if policy.tier is Tier.NETWORK_POLICY:
        return is_strict and policy.egress is not None
    return any(
        rule.peers is None or any(isinstance(peer, Networks | Nodes) for peer in rule.peers)
        for rule in policy.egress or ()
    )


class _ClusterTiers(NamedTuple):
    """Compiles the tiers of ClusterNetworkPolicies. Unknown pods are in `pod_space`."""

    side: Side
    pod_space: Networks
    chains: Chains

    def chain(self, policies: Iterable[Policy], following: Verdict) -> Chain:
        """The rules of one tier, in order. Pass and the last rule lead to what follows."""
        listed = [(p, rule) for p in policies for rule in p.rules(self.side.direction) or ()]
        return tuple(self._rules(listed, ACCEPT, following))

    def _rules(
        self, listed: Sequence[tuple[Policy, PolicyRule]], accepted: Verdict, following: Verdict
    ) -> Iterator[Rule]:
        verdicts = {
            Action.ACCEPT: accepted,
            Action.DENY: goto(DROPPED[self.side.direction]),
            Action.PASS: following,
        }
        for number, (policy, rule) in enumerate(listed, 1):
            subject = None if policy.is_presumed else policy.subject
            counts = rule.action is Action.ACCEPT and accepted == ACCEPT
            counter = counter_name(policy.ref) if counts else ""
            verdict = verdicts[rule.action]
            yield from (
                Rule(each, verdict, counter) for each in _conditions(rule, self.side, subject)
            )
            if rule.action is Action.ACCEPT or not (unknown := self._if_unknown(rule, subject)):
                continue
            if rule.action is Action.PASS:
                rest = listed[number:]
                if accepted == following or not any(_accepts_addresses(r) for _, r in rest):
                    continue
                # Both must allow it: the rest of this tier, and what follows.
                both = tuple(self._rules(rest, following, following))
                verdict = goto(_add(self.chains, self.side, both))
            yield from (Rule(conditions, verdict) for conditions in unknown)
        yield Rule((), following)

    def _if_unknown(
        self, rule: PolicyRule, subject: PodGroup | None
    ) -> list[tuple[Condition, ...]]:
        """Where a rule might match an unknown pod, although `_conditions` do not hold."""
        end, found = _FAR_END[self.side.direction], []
        for family in _families(self.pod_space, self.side):
            is_unknown = (
                AddressIn(end, BlockSet(_of_family(self.pod_space.blocks, family), family)),
                AddressIn(end, PodSet(ALL_PODS, family), is_negated=True),
                AddressIn(end, NodeSet(EVERYTHING, family), is_negated=True),
            )
            side = Side(self.side.direction, (family,))
            if (widened := _for_any_pod(rule, side.direction)) is not None:
                found += [(*is_unknown, *each) for each in _conditions(widened, side, subject)]
        return found


def _for_any_pod(rule: PolicyRule, direction: Direction) -> PolicyRule | None:
    """The rule without what it asks of the pod at the other end. None: it asks nothing."""
    selects = any(isinstance(peer, PodGroup) for peer in rule.peers or ())
    names = direction is Direction.EGRESS and any(isinstance(p, PortName) for p in rule.ports or ())
    if not (selects or names):
        return None
    ports = tuple(map(PortRange, Protocol)) if names else rule.ports
    return PolicyRule(rule.action, None if selects else rule.peers, ports)


def _accepts_addresses(rule: PolicyRule) -> bool:
    """Whether a rule can accept an address without a pod or node."""
    return rule.action is Action.ACCEPT and (
        rule.peers is None or any(isinstance(peer, Networks | Names) for peer in rule.peers)
    )


def _conditions(
    rule: PolicyRule, side: Side, subject: PodGroup | None
) -> Iterator[tuple[Condition, ...]]:
    """The combinations of peer and port of which one must hold. No subject: it may be any pod."""
    listed: Sequence[tuple[Condition, ...]] = [()]
    names: list[PortName] = []
    if rule.ports is not None:
        listed = list(_ports([port for port in rule.ports if isinstance(port, PortRange)]))
        names = [port for port in rule.ports if isinstance(port, PortName)]
    for peer in rule.peers if rule.peers is not None else (None,):
        for name in names:
            yield from _named_port(peer, name, side, subject)
        if peer is None:
            yield from listed
            continue
        for family in _families(peer, side):
            yield from ((_address(peer, side.direction, family), *ports) for ports in listed)


def _ports(ranges: Iterable[PortRange]) -> Iterator[tuple[Condition, ...]]:
    """Conditions of which one must hold. All single ports make one set."""
    single = frozenset(Service(each.protocol, each.first) for each in ranges if each.is_single)
    if len(single) > 1:
        yield (ServiceIn(ServiceSet(single)),)
    for each in ranges:
        if len(single) <= 1 or not each.is_single:
            yield (PortIs(each.protocol, each.first, each.last),)


def _named_port(
    peer: Peer | None, port: PortName, side: Side, subject: PodGroup | None
) -> Iterator[tuple[Condition, ...]]:
    """Destinations define a named port. For ingress they are the pods that the policy selects."""
    direction = side.direction
    for family in _families(peer, side):
        if direction is Direction.INGRESS:
            group: PodGroup | None = subject
        else:
            group = peer if isinstance(peer, PodGroup) else None
        ports = PortSet(group, port.name, port.protocol, family)
        named = [PortIn(ports)]
        if direction is Direction.INGRESS and port.protocol in (None, Protocol.UDP):
            named.append(PortIn(ports, is_copy=True))
        # The set of a group's ports says already that the destination is in the group.
        if peer is None or (direction is Direction.EGRESS and isinstance(peer, PodGroup)):
            yield from ((each,) for each in named)
        else:
            yield from ((_address(peer, direction, family), each) for each in named)


def _address(peer: Peer, direction: Direction, family: Family) -> Condition:
    end = _FAR_END[direction]
    match peer:
        case PodGroup():
            return AddressIn(end, PodSet(peer, family))
        case Networks(blocks):
            return AddressIn(end, BlockSet(_of_family(blocks, family), family))
        case Nodes(selector):
            return AddressIn(end, NodeSet(selector, family))
        case Names():
            return AddressIn(end, NameSet(peer, family))


def _families(peer: Peer | None, side: Side) -> Iterable[Family]:
    if isinstance(peer, Networks):
        return [family for family in side.families if _of_family(peer.blocks, family).blocks]
    return side.families


def _of_family(blocks: Iterable[Prefix], family: Family) -> Networks:
    return Networks(tuple(coalesce(block for block in blocks if block.family is family)))


def _add(chains: Chains, side: Side, chain: Chain) -> str:
    name = chain_name(side, chain)
    chains[name] = chain
    return name


def chain_name(side: Side, chain: Chain) -> str:
    """The name of a chain with these rules."""
    return short_name(side.direction, "\n".join(map(rules.rule_text, chain)))
