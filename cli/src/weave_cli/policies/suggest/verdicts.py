"""Judges a call of a workload as npc would, for each of its pods and each other end."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Labels, Port
from weave_cli.policies.suggest.needs import Need
from weave_cli.policies.suggest.policies import INGRESS, Block, End, Policies, as_peer, has_port
from weave_cli.policies.suggest.workloads import Workloads
from weave_model.workloads import Workload
from weave_policy import spans
from weave_policy.facts import Pod
from weave_policy.groups import is_member
from weave_policy.policy import Direction, Names, Networks, Nodes, Peer, Policy, Rule, Tier
from weave_policy.tiers import Judgement, judgement


class Call(NamedTuple):
    """`ends` are all that its other end can be."""

    own: Workload
    direction: str
    ends: Sequence[End]
    port: Port
    domain: str = ""


def verdicts(policies: Policies, call: Call) -> set[Judgement]:
    """Returns the answers of one direction. There are several if the pods or addresses differ."""
    known, direction, found = policies.known, Direction(call.direction), set()
    nodes: dict[End, Labels] = {Block.of(at): each for at, each in known.node_labels.items()}
    kinds = {tuple(policies.of_pods([pod])): pod for pod in known.present(call.own)}
    for selecting, pod in kinds.items():
        listed = [each.parsed for each in selecting if each.parsed.rules(direction) is not None]
        for end in call.ends:
            others = known.present(end) if isinstance(end, Workload) else [None]
            blocks = [end] if isinstance(end, Block) else map(Block.of, known.ranges)
            node = nodes.get(end)
            # A closed workload may have thousands of blocks, and gets its rule in any case.
            is_closed = isinstance(end, Block) and policies.isolating(call.own, call.direction)
            cutting = [e for e in listed if not (is_closed and e.tier is Tier.NETWORK_POLICY)]
            for position in _positions(blocks, cutting, direction) or [-1]:
                found |= {
                    judgement(listed, _Matcher(direction, known, call, pod, each, position, node))
                    for each in others
                }
    return found


def partial_rules(
    before: Policies, after: Policies, needs: Mapping[Workload, Sequence[Need]]
) -> Iterator[str]:
    """Names the recorded calls that the policies allow for only some pods of a workload."""
    known = before.known
    differing = {each: _differing(known.present(each)) for each in known}
    for own, listed in needs.items():
        keys = {key for each in before.of_pods(known.present(own)) for key in each.keys}
        recorded = [each for each in listed if each.link and not each.obstacle]
        calls = {(e.direction, end, e.port): None for e in recorded for end in e.who.ends}
        # Only npc knows the addresses of pods, which an ipBlock can tell apart.
        partial = (each for each in recorded if each.link and each.link.is_partial)
        told = {(e.direction, end, e.port) for e in partial for end in e.who.ends}
        for direction, end, port in calls:
            theirs = differing.get(end, ()) if isinstance(end, Workload) else ()
            is_alike = keys.isdisjoint(differing[own]) and keys.isdisjoint(theirs)
            if isinstance(end, str) or (is_alike and (direction, end, port) not in told):
                continue
            call = Call(own, direction, [end], port)
            then, now = ({e.allowed for e in verdicts(each, call)} for each in (before, after))
            far = end.network if isinstance(end, Block) else end
            what = f"{'from' if direction == INGRESS else 'to'} {far} on port {words.port(*port)}"
            start = f"Some pods: the {direction} of {own}"
            if len(now) > 1:
                yield f"{start} has a rule for only some pods of the call {what}."
            elif len(then) > 1 and True in now:
                yield f"{start} had a rule for only some pods of the call {what}. Now all have one."


def _differing(pods: Sequence[Pod]) -> set[str]:
    return {key for each in pods[1:] for key, _ in each.labels.items() ^ pods[0].labels.items()}


def _positions(
    blocks: Iterable[Block], policies: Sequence[Policy], direction: Direction
) -> set[int]:
    """One address of each part of the blocks that the policies can tell from the others."""
    rules = (rule for policy in policies for rule in policy.rules(direction) or ())
    peers = (each for rule in rules for each in rule.peers or () if isinstance(each, Networks))
    cuts = {edge for each in peers for edge in each.edges}
    inside = [as_peer(each).edges for each in blocks]
    return {at for edges in inside for at in (*edges, *cuts) if spans.has(edges, at)}


class _Matcher(NamedTuple):
    direction: Direction
    known: Workloads
    call: Call
    own: Pod
    other: Pod | None
    position: int
    node: Labels | None

    def __call__(self, rule: Rule) -> bool:
        server = self.own if self.direction is Direction.INGRESS else self.other
        ports = [None] if rule.ports is None else rule.ports
        return any(has_port(each, self.call.port, server) for each in ports) and (
            rule.peers is None or any(map(self._is_peer, rule.peers))
        )

    def might(self, rule: Rule) -> bool:  # noqa: ARG002 - all pods are known here
        return False

    def domain(self, rule: Rule) -> str:  # noqa: ARG002 - the caller knows it
        return ""

    def _is_peer(self, peer: Peer) -> bool:
        if isinstance(peer, Networks):
            return spans.has(peer.edges, self.position)
        if isinstance(peer, Nodes):
            return self.node is not None and peer.selector.matches(self.node)
        if isinstance(peer, Names):
            return peer.matches(self.call.domain)
        return self.other is not None and is_member(self.other, peer, self.known.namespaces)
