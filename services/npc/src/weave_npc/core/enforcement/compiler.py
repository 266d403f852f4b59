"""Policies as chains of rules.

A packet that begins a connection goes through the chains of its source. If they accept it, another
hook sends it through those of its destination. One direction of a pod is one chain, the pod's
*profile*, with these parts:

| part      | where it jumps                                  | if nothing decides there |
|-----------|-------------------------------------------------|--------------------------|
| first     | to the Admin tier, in which Pass returns        | second                   |
| second    | to each bundle of NetworkPolicies for its port  | the packet drops         |
| or second | without any, to the Baseline tier               | the packet passes        |

A long list of jumps to bundles is split into *sections*, each of which is a chain.

Pods share bundles, sections, tiers and profiles. No chain leads from one direction to the other.
With each new rule the kernel checks all paths through the table, and there would be too many.

A Deny rule about pods gets a second rule for addresses whose pod is unknown; see `verdict`.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import NamedTuple
from weakref import WeakKeyDictionary
from zlib import crc32

from weave_model.prefix import Family
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.bundles import Bundle, Bundles, directions
from weave_npc.core.enforcement.conditions import Conditions, ports
from weave_npc.core.enforcement.rules import (
    ACCEPT,
    RETURN,
    Chain,
    Condition,
    Rule,
    SamePod,
    ToThisNode,
    Verdict,
    goto,
    jump,
    rule_text,
)
from weave_npc.core.enforcement.selection import Selection
from weave_npc.core.enforcement.sets import short_name
from weave_policy.facts import PodKey
from weave_policy.policy import (
    Action,
    Direction,
    Names,
    Networks,
    Nodes,
    Peer,
    Policy,
    PolicyRef,
    PortName,
    PortRange,
    Tier,
)
from weave_policy.policy import Rule as PolicyRule

# Chains that are always there.
LOST = "lost"
# Reports new connections of pods that staged policies select, and decides nothing.
STAGED = "staged"
# They label a connection whose packet has reached the chains of its pod, and decide nothing.
JUDGED = {Direction.INGRESS: "judged-ingress", Direction.EGRESS: "judged-egress"}
DROPPED = {Direction.INGRESS: "dropped-ingress", Direction.EGRESS: "dropped-egress"}
# A node has a few hundred pods.
_KNOWN_PROFILES = 1024
# A policy with more ports would have them twice.
_PORTS_OF_A_JUMP = 16
# On average.
_JUMPS_OF_A_SECTION = 64

Chains = dict[str, Chain]


def counter_name(ref: PolicyRef) -> str:
    """The counter of the connections that a policy allowed."""
    return short_name("allowed", str(ref))


class Side(NamedTuple):
    """One direction of a pod, with the families in which the pod has addresses."""

    direction: Direction
    families: tuple[Family, ...]


class Compiled(NamedTuple):
    """The chains of a pod, and what its policies need besides."""

    firsts: dict[Direction, str]
    chains: Chains
    # Those that have rules for it, in their order.
    bundles: Sequence[Bundle]
    cluster_policies: list[Policy]
    families: tuple[Family, ...]
    is_selected: bool
    judges_own_node: bool
    staged: frozenset[Direction]
    restricted: frozenset[Direction]
    # None: no policy has domain names, not even a staged one.
    names: frozenset[Names] | None


class _Asked(NamedTuple):
    """All that decides the chains of a pod. Each ClusterNetworkPolicy says if it is presumed."""

    families: tuple[Family, ...]
    bundles: tuple[Bundle, ...]
    isolated: frozenset[Direction]
    staged: frozenset[Direction]
    cluster_policies: tuple[tuple[PolicyRef, bool], ...]


class Compiler:
    """Compiles each policy, bundle and profile once, and only if a pod of this node needs it."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rules: dict[PolicyRef, dict[Hashable, tuple[Policy, Chain]]] = {}
        self.bundles = Bundles(world)
        # The rule that leads to each bundle, and its chain.
        self._chains: WeakKeyDictionary[Bundle, dict[Side, tuple[Rule, Chain]]]
        self._chains = WeakKeyDictionary()
        self._profiles: dict[_Asked, Compiled] = {}

    def follow(self, before: Policy | None, after: Policy | None) -> None:
        """Takes the change of one policy in the world."""
        self._profiles.clear()
        self.bundles.follow(before, after)

    def forget(self, ref: PolicyRef) -> None:
        """Frees the rules of a policy that has changed, or is gone."""
        self._rules.pop(ref, None)

    def pods(self, selection: Selection) -> Iterator[tuple[PodKey, Compiled]]:
        """Yields each pod with its chains."""
        isolated, staged = dict.fromkeys(Direction, 0), dict.fromkeys(Direction, 0)
        ordered: list[tuple[PolicyRef, Bundle, int]] = []
        for bundle, mask in self.bundles.selecting(selection):
            summary = bundle.summary
            for masks, mentioned in (isolated, summary.isolated), (staged, summary.staged):
                for direction in mentioned:
                    masks[direction] |= mask
            if summary.first:
                ordered.append((summary.first, bundle, mask))
        ordered.sort(key=itemgetter(0))
        wide = [
            each for each in selection.subjects.items() if not isinstance(each[0].namespaces, str)
        ]
        for bit, families, keys in selection.kinds():
            bundles = tuple(bundle for _, bundle, mask in ordered if mask >> bit & 1)
            flags = [frozenset(d for d in e if e[d] >> bit & 1) for e in (isolated, staged)]
            subjects = [subject for subject, mask in wide if mask >> bit & 1]
            for key in keys:
                policies = self._world.in_order(key, subjects, staged=True)
                refs = tuple((each.ref, each.is_presumed) for each in policies)
                asked = _Asked(families, bundles, flags[0], flags[1], refs)
                if asked not in self._profiles:
                    if len(self._profiles) >= _KNOWN_PROFILES:
                        self._profiles.clear()
                    self._profiles[asked] = self._compile(asked, policies)
                yield key, self._profiles[asked]

    def rules(
        self, policy: Policy, side: Side, *, doubts: bool = False, accepted: Verdict = ACCEPT
    ) -> Chain:
        """Returns the rules of one policy. With `doubts`, they include those for unknown pods."""
        known = self._rules.setdefault(policy.ref, {})
        asked = side, doubts, accepted, policy.is_presumed, bool(policy.rules(side.direction))
        if asked not in known or not (known[asked][0] is policy or known[asked][0] == policy):
            known[asked] = policy, tuple(self._compile_rules(policy, side, doubts, accepted))
        return known[asked][1]

    def outside_of(self, pod: Compiled, names: Container[str]) -> Iterator[tuple[PolicyRef, Chain]]:
        """Yields the rules of the pod's policies, but not those in the chains with these names."""
        for side in (Side(direction, pod.families) for direction in Direction):
            if pod.firsts[side.direction] in names:
                continue
            doubts = any(each.denies(side.direction) for each in pod.cluster_policies)
            for policy in pod.cluster_policies:
                rules = self.rules(policy, side, doubts=doubts)
                if rules and chain_name(side, rules) not in names:
                    yield policy.ref, rules
            for bundle in pod.bundles:
                if self._bundle_chain(bundle, side)[0].verdict.chain not in names:
                    yield from ((each.ref, self.rules(each, side)) for each in bundle.enforced)

    def _compile(self, asked: _Asked, listed: list[Policy]) -> Compiled:
        policies, isolated = [each for each in listed if not each.is_staged], asked.isolated
        is_strict = self._world.strict_node_egress and Direction.EGRESS in isolated
        chains: Chains = {}
        return Compiled(
            {each: self._profile(policies, asked, each, chains) for each in Direction},
            chains,
            asked.bundles,
            policies,
            asked.families,
            is_selected=bool(policies or isolated),
            judges_own_node=is_strict or any(map(_names_nodes, policies)),
            staged=asked.staged | directions(each for each in listed if each.is_staged),
            restricted=isolated | {d for d in Direction if any(p.denies(d) for p in policies)},
            names=frozenset(each for policy in policies for each in policy.names)
            if any(each.ref in self._world.naming for each in listed)
            else None,
        )

    def _profile(
        self, policies: Sequence[Policy], asked: _Asked, direction: Direction, chains: Chains
    ) -> str:
        side = Side(direction, asked.families)
        doubts = any(policy.denies(side.direction) for policy in policies)
        admin = [each for each in policies if each.tier is Tier.ADMIN]
        found = [Rule((), each) for each in self._tier(admin, side, chains, doubts, ACCEPT)]
        if doubts and any(
            rule.action is Action.PASS for p in admin for rule in p.rules(side.direction) or ()
        ):
            # An unknown pod has left the tier at a Pass rule that it might match. The tier must
            # not deny it either, if it does not match.
            unknown = Conditions(self._world, *side).unknown()
            again = self._tier(admin, side, chains, doubts, RETURN) if unknown else ()
            found += (Rule(each, verdict) for verdict in again for each in unknown)
        if direction in asked.isolated:
            sees_node = any(map(_names_nodes, policies))
            found += self._isolation(asked.bundles, side, chains, sees_node=sees_node)
        else:
            baseline = [each for each in policies if each.tier is Tier.BASELINE]
            found += (Rule((), each) for each in self._tier(baseline, side, chains, doubts, ACCEPT))
            found.append(Rule((), ACCEPT))
        return _add(chains, side, tuple(found))

    def _tier(
        self,
        policies: Iterable[Policy],
        side: Side,
        chains: Chains,
        doubts: bool,
        accepted: Verdict,
    ) -> list[Verdict]:
        """The jump to the ClusterNetworkPolicies of one tier, if they have any rule."""
        tier: list[Rule] = []
        for policy in policies:
            rules = self.rules(policy, side, doubts=doubts, accepted=accepted)
            # From a chain of the policy, Pass would return to the tier instead of leaving it.
            if len(rules) <= 1 or any(rule.verdict == RETURN for rule in rules):
                tier += rules
            else:
                tier.append(Rule((), jump(_add(chains, side, rules))))
        return [jump(_add(chains, side, tuple(tier)))] if tier else []

    def _isolation(
        self, bundles: Iterable[Bundle], side: Side, chains: Chains, *, sees_node: bool
    ) -> Iterator[Rule]:
        """The tier of NetworkPolicies. It drops each packet that none of them allows."""
        jumps: list[Rule] = []
        for bundle in bundles:
            asked, chain = self._bundle_chain(bundle, side)
            if chain:
                chains[asked.verdict.chain] = chain
                jumps.append(asked)
        if len(jumps) > _JUMPS_OF_A_SECTION:
            jumps = [Rule((), jump(_add(chains, side, each))) for each in _sections(jumps)]
        yield from jumps
        if sees_node and side.direction is Direction.EGRESS and not self._world.strict_node_egress:
            yield Rule((ToThisNode(),), ACCEPT)
        # The rarest comes last.
        yield from (Rule((SamePod(family),), ACCEPT) for family in side.families)
        yield Rule((), goto(DROPPED[side.direction]))

    def _bundle_chain(self, bundle: Bundle, side: Side) -> tuple[Rule, Chain]:
        known = self._chains.setdefault(bundle, {})
        if side not in known:
            chain = tuple(rule for policy in bundle.enforced for rule in self.rules(policy, side))
            if asked := _common_ports(bundle.enforced, side.direction):
                chain = tuple(_without(rule, asked[0]) for rule in chain)
            known[side] = Rule(asked, jump(chain_name(side, chain))), chain
        return known[side]

    def _compile_rules(
        self,
        policy: Policy,
        side: Side,
        doubts: bool,
        accepted: Verdict,
    ) -> Iterator[Rule]:
        conditions, rules = Conditions(self._world, *side), policy.rules(side.direction) or ()
        subject = None if policy.is_presumed else policy.subject
        counter = counter_name(policy.ref) if rules and accepted == ACCEPT else ""
        # Elsewhere an unknown pod gets the same verdict, whether it passes or is accepted.
        may_pass = policy.tier is Tier.ADMIN and accepted == ACCEPT
        for rule in _joined(rules) if policy.tier is Tier.NETWORK_POLICY else rules:
            if rule.action is Action.ACCEPT:
                yield from (Rule(each, accepted, counter) for each in conditions.of(rule, subject))
                continue
            verdict = RETURN if rule.action is Action.PASS else goto(DROPPED[side.direction])
            yield from (Rule(each, verdict) for each in conditions.of(rule, subject))
            if doubts and (may_pass or rule.action is Action.DENY):
                yield from (Rule(each, verdict) for each in conditions.if_unknown(rule, subject))


def chain_name(side: Side, chain: Chain) -> str:
    """The name of a chain with these rules."""
    return short_name(side.direction, "\n".join(map(rule_text, chain)))


def _add(chains: Chains, side: Side, chain: Chain) -> str:
    name = chain_name(side, chain)
    chains[name] = chain
    return name


def _sections(jumps: Iterable[Rule]) -> Iterator[Chain]:
    """Splits by the names of the targets, so a new or missing jump moves no other border."""
    section: list[Rule] = []
    for rule in jumps:
        section.append(rule)
        if not crc32(rule.verdict.chain.encode()) % _JUMPS_OF_A_SECTION:
            yield tuple(section)
            section.clear()
    if section:
        yield tuple(section)


def _joined(rules: Sequence[PolicyRule]) -> Iterable[PolicyRule]:
    """The rules of a NetworkPolicy, with one rule for all that have the same ports."""
    if len(rules) <= 1:
        return rules
    peers_of: dict[tuple[PortRange | PortName, ...] | None, list[Peer] | None] = {}
    for rule in rules:
        known = peers_of.setdefault(rule.ports, [])
        if rule.peers is None:
            peers_of[rule.ports] = None
        elif known is not None:
            known += rule.peers
    return (
        PolicyRule(Action.ACCEPT, None if peers is None else tuple(dict.fromkeys(peers)), listed)
        for listed, peers in peers_of.items()
    )


def _common_ports(policies: Iterable[Policy], direction: Direction) -> tuple[Condition, ...]:
    """The condition for a jump to a bundle, because most policies are about other ports."""
    found: list[PortRange] = []
    for policy in policies:
        listed = [port for rule in policy.rules(direction) or () for port in rule.ports or (None,)]
        single = [port for port in listed if isinstance(port, PortRange) and port.is_single]
        if len(single) < len(listed) or len(single) > _PORTS_OF_A_JUMP:
            return ()
        found += single
    return tuple(ports(found))


def _without(rule: Rule, known: Condition) -> Rule:
    if known not in rule.conditions:
        return rule
    return replace(rule, conditions=tuple(each for each in rule.conditions if each != known))


def _names_nodes(policy: Policy) -> bool:
    """Whether a ClusterNetworkPolicy can forbid a pod to reach its own node."""
    return any(
        rule.peers is None or any(isinstance(peer, Networks | Nodes) for peer in rule.peers)
        for rule in policy.egress or ()
    )
