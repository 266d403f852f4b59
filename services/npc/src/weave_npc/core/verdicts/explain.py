"""Describes verdicts, and the rule that nearly allowed a connection."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from weave_model.prefix import Prefix, format_address
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import (
    Decision,
    Flow,
    Judgement,
    Reason,
    domains_of,
    matches_peer,
    matches_port,
)
from weave_policy.facts import Labels, Pod
from weave_policy.policy import (
    Direction,
    Names,
    Networks,
    Nodes,
    Peer,
    PodGroup,
    PolicyRef,
    Rule,
)
from weave_policy.selector import Selector

_NAMED_POLICIES, _NAMED_PARTS = 3, 10
_SELECTS = {Direction.INGRESS: "destination", Direction.EGRESS: "source"}
_FAR_END = {Direction.INGRESS: "source", Direction.EGRESS: "destination"}


class NearMiss(NamedTuple):
    """A rule that allows something like the connection, and why it does not allow this one."""

    policy: PolicyRef
    rule: int
    reasons: tuple[str, ...]

    def __str__(self) -> str:
        return f"rule {self.rule} of {self.policy}: {'; '.join(self.reasons)}"


def flow_text(world: World, flow: Flow, destination: str = "") -> str:
    """`TCP shop/web (10.32.0.2) -> shop/db (10.40.0.1) port 5432`, or with this `destination`."""
    kind = str(flow.protocol) if flow.protocol else "ICMP"
    port = f" port {flow.port}" if flow.protocol else ""
    destination = destination or end_text(world, flow.destination, looked_up(world, flow))
    return f"{kind} {end_text(world, flow.source)} -> {destination}{port}"


def looked_up(world: World, flow: Flow) -> str:
    """The name that the source has looked up last for the destination. Empty: unknown."""
    ends = flow.source, flow.destination
    return _read_for_policies(world, flow) or next(iter(world.recorded_names(*ends)), "")


def _read_for_policies(world: World, flow: Flow) -> str:
    return next(iter(flow.names or world.lookups.names_of(flow.source, flow.destination)), "")


def end_text(world: World, address: Prefix, domain: str = "") -> str:
    """An address with the name of the pod or node that has it, or else with `domain`."""
    text = format_address(address.family, address.address)
    name = end_name(world, address) or domain
    return f"{name} ({text})" if name else text


def end_name(world: World, address: Prefix) -> str:
    """`shop/web` or `node n1`; empty: neither a pod nor a node has the address."""
    if pods := world.pods_at(address):
        return str(pods[0].key)
    nodes = (f"node {node.name}" for node in world.nodes.values() if node.has(address))
    return next(nodes, "")


def judgement_text(judgement: Judgement) -> str:
    """One direction in words."""
    verdict = "allowed" if judgement.allowed else "denied"
    where = f"{judgement.direction} {verdict}"
    listed = ", ".join(map(str, judgement.policies[:_NAMED_POLICIES]))
    if (more := len(judgement.policies) - _NAMED_POLICIES) > 0:
        listed += f" and {more} more"
    match judgement.reason:
        case Reason.RULE if judgement.domain:
            return f"{where} by rule {judgement.rule} of {listed}, for the name {judgement.domain}"
        case Reason.RULE:
            return f"{where} by rule {judgement.rule} of {listed}"
        case Reason.UNKNOWN_POD:
            unknown = f"no pod is known at the {_FAR_END[judgement.direction]} yet"
            return f"{where} by rule {judgement.rule} of {listed}, because {unknown}"
        case Reason.DEFAULT_DENY:
            chosen = _SELECTS[judgement.direction]
            return f"{where}: {listed} selects the {chosen}, and no rule allows it"
        case Reason.OWN_NODE if judgement.direction is Direction.EGRESS:
            return f"{where}: with strictNodeEgress off, no NetworkPolicy keeps a pod from its node"
        case _:
            return f"{where}: {judgement.reason.value}"


def lacks_rule(decision: Decision) -> bool:
    """Whether a connection is denied only because no rule allows it."""
    return {e.reason for e in decision.judgements if not e.allowed} == {Reason.DEFAULT_DENY}


def nearest(world: World, flow: Flow, judgement: Judgement) -> NearMiss | None:
    """The rule that comes closest, if policies isolate a pod or list the name of the destination.

    None: there is no rule.
    """
    is_refused = judgement.direction is Direction.EGRESS and not judgement.allowed
    if is_refused and (named := min(_listing(world, flow, judgement), key=_distance, default=None)):
        return named
    if judgement.reason is not Reason.DEFAULT_DENY:
        return None
    question = _Question.of(world, flow, judgement.direction)
    misses = [
        NearMiss(ref, number, tuple(question.reasons_against(rule)))
        for ref in judgement.policies
        for number, rule in enumerate(world.policies[ref].rules(judgement.direction) or (), 1)
    ]
    return min(misses, key=_distance, default=None)


def _distance(miss: NearMiss) -> tuple[int, PolicyRef, int]:
    return len(miss.reasons), miss.policy, miss.rule


def _listing(world: World, flow: Flow, judgement: Judgement) -> Iterator[NearMiss]:
    """The rules that list the name of the destination, and still do not allow the flow."""
    name = _read_for_policies(world, flow)
    if not name or not (pods := world.pods_at(flow.source)):
        return
    staged = any(world.policies[ref].is_staged for ref in judgement.policies)
    for policy in world.selecting(pods[0].key, staged=staged):
        for number, rule in enumerate(policy.egress or (), 1):
            if not any(isinstance(peer, Names) and peer.matches(name) for peer in rule.peers or ()):
                continue
            if not matches_port(rule, flow, None):
                reason = f"allows only {_few(rule.ports or ())}"
            elif name in domains_of(world, flow):
                reason = "an earlier rule decides"
            else:
                reason = "the answer of the resolver has expired"
            yield NearMiss(policy.ref, number, (f"it lists {name}, but {reason}",))


class _Question(NamedTuple):
    """One direction of a flow. `far` is the other end, and `candidate` the pod there, if any."""

    world: World
    flow: Flow
    far: Prefix
    candidate: Pod | None
    destination: Pod | None

    @classmethod
    def of(cls, world: World, flow: Flow, direction: Direction) -> _Question:
        source, destination = (
            next(iter(world.pods_at(end)), None) for end in (flow.source, flow.destination)
        )
        if direction is Direction.INGRESS:
            return cls(world, flow, flow.source, source, destination)
        return cls(world, flow, flow.destination, destination, destination)

    def reasons_against(self, rule: Rule) -> Iterable[str]:
        """Why a rule does not allow the flow."""
        peers = rule.peers
        if peers is not None and not any(
            matches_peer(self.world, peer, self.far, self.candidate) for peer in peers
        ):
            reasons = map(self._reasons_against_peer, peers)
            yield from min(reasons, key=len, default=["it allows no peer"])
        if not matches_port(rule, self.flow, self.destination):
            yield f"it allows {_few(rule.ports or ()) or 'no port'}"

    def _reasons_against_peer(self, peer: Peer) -> list[str]:
        match peer:
            case PodGroup(namespaces, pods):
                if self.candidate is None and self.world.is_unknown(self.far):
                    return ["it allows pods, and no pod is known at the other end yet"]
                if self.candidate is None:
                    return ["it allows pods, and the other end is not a pod"]
                return self._reasons_against_pod(namespaces, pods, self.candidate)
            case Networks(listed, holes):
                allowed = _few(listed) + (f" except {_few(holes)}" if holes else "")
                but = ", but a node has the addresses of its Node object" * peer.contains(self.far)
                return [f"it allows {allowed}{but}"]
            case Nodes(selector):
                return [f"it allows nodes with {selector}"]
            case Names():
                return [f"it allows {peer}"]

    def _reasons_against_pod(
        self, namespaces: str | Selector, pods: Selector, candidate: Pod
    ) -> list[str]:
        name = candidate.key.namespace
        reasons = _unmet(pods, candidate.labels, str(candidate.key))
        if isinstance(namespaces, Selector):
            return reasons + _unmet(
                namespaces, self.world.namespaces.get(name, {}), f"namespace {name}"
            )
        if namespaces != name:
            reasons.append(f"it allows pods of namespace {namespaces}")
        return reasons


def _few(parts: Sequence[object]) -> str:
    more = len(parts) - _NAMED_PARTS
    return ", ".join(map(str, parts[:_NAMED_PARTS])) + (f" and {more} more" if more > 0 else "")


def _unmet(selector: Selector, labels: Labels, whose: str) -> list[str]:
    return [
        f"it wants {wanted}, {whose} has {wanted.key}={labels[wanted.key]}"
        if wanted.key in labels
        else f"it wants {wanted}, {whose} has no label {wanted.key}"
        for wanted in selector.unmet(labels)
    ]
