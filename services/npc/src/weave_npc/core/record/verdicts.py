"""Judges recorded edges. An edge stands for all pods of its workloads, or for former ones."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial
from itertools import chain, product
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_model.workloads import JOB_NAME
from weave_npc.core.cluster.world import World
from weave_npc.core.record.edges import Edge, Kind, Party
from weave_npc.core.record.parties import party
from weave_npc.core.verdicts.explain import judgement_text, lacks_rule
from weave_npc.core.verdicts.regions import spare_addresses
from weave_npc.core.verdicts.verdict import Decision, Flow, decide
from weave_policy.facts import Pod, PodKey, Protocol
from weave_policy.policy import Networks, Policy, pod_groups

# RFC 5737: no host has it.
_EXAMPLE = "198.51.100.1"
_ROLES = "egress", "ingress"


class Verdict(NamedTuple):
    """See `Record.Edge` in npc.proto."""

    allowed: bool
    is_partial: bool
    lacks_rule: bool
    reasons: tuple[str, ...]
    # The former policies decide alike for each pair of pods.
    is_unchanged: bool


class Judge:
    """Copies the facts at once. Afterwards another thread may use it.

    With `former` policies, a verdict is about the pods whose calls the change decides.
    """

    def __init__(
        self,
        world: World,
        node: str,
        policies: Iterable[Policy],
        former: Iterable[Policy] | None = None,
    ) -> None:
        facts = dict(world.namespaces), dict(world.nodes), ()
        self._make_world = partial(World.of, *facts, strict_node_egress=world.strict_node_egress)
        self._policies = [list(each) for each in (policies, former) if each is not None]
        self._pods = list(world.pods.values())
        self._blocks = world.pod_space.blocks
        self._node = node
        self._kinds: dict[Party, list[list[Pod]]] = {}

    def decide(self, edge: Edge) -> Verdict | None:
        """None: an end is not known. Without its addresses, only a rule with its name is sure."""
        is_by_name = bool(edge.destination.domain and not edge.destination.address)
        if is_by_name:
            edge = edge._replace(destination=edge.destination._replace(address=_EXAMPLE))
        if not all(end.kind is Kind.POD or end.address for end in edge[:2]):
            return None
        cases = product(self._pairs(edge), self._families(edge))
        found = [list(self._decisions(edge, *each)) for each in cases]
        now, before = ([each[at] for each in found] for at in (0, -1))
        if is_by_name and not all(map(_is_by_name, now)):
            return None
        turned = [new for new, old in zip(now, before, strict=True) if new.allowed != old.allowed]
        allowed = all(each.allowed for each in turned or now)
        deciding = [each for each in turned or now if each.allowed is allowed]
        is_sure = len(self._policies) > 1 and (not is_by_name or all(map(_is_by_name, before)))
        return Verdict(
            allowed,
            is_partial=any(each.allowed is not allowed for each in now),
            lacks_rule=all(map(lacks_rule, deciding)),
            reasons=tuple(dict.fromkeys(chain.from_iterable(map(_reasons, deciding)))),
            is_unchanged=is_sure and not turned,
        )

    def _pairs(self, edge: Edge) -> list[tuple[Pod | None, Pod | None]]:
        """One pair of different pods for each two kinds of pods. An end that is no pod is None."""
        ones, others = map(self._kinds_of, edge[:2])
        pairs = (
            next(((a, b) for a, b in product(*kinds) if a is None or a is not b), None)
            for kinds in product(ones, others)
        )
        # The other end of a workload's only pod is a replica that is gone.
        only = ones[0][0]
        return list(filter(None, pairs)) or [(only, only and replace(only, addresses=()))]

    def _families(self, edge: Edge) -> list[Family]:
        """An edge between pods has both, and only rules with addresses tell them apart."""
        if address := edge.source.address or edge.destination.address:
            return [Prefix.parse(address).family]
        used = sorted({block.family for block in self._blocks}) or [Family.IPV4]
        return used if self._pod_networks else used[:1]

    def _decisions(
        self, edge: Edge, pods: Sequence[Pod | None], family: Family
    ) -> Iterator[Decision]:
        """One for each set of policies."""
        others = [Prefix.parse(end.address) for end in edge[:2] if end.address]
        addresses, placed = [], []
        for pod, spare, role in zip(pods, self._spare[family], _ROLES, strict=True):
            if pod is None:
                addresses.append(others.pop(0))
                continue
            own = next((each for each in pod.addresses if each.family is family), spare)
            node = self._node if edge.direction in (role, "local") else ""
            addresses.append(own)
            placed.append(
                replace(pod, key=pod.key._replace(peer=role), addresses=(own,), node=node)
            )
        protocol = Protocol(edge.protocol) if edge.protocol else None
        names = (edge.destination.domain,) if edge.destination.domain else ()
        for world in self._worlds:
            for pod in placed:
                world.put_pod(pod)
            yield decide(world, Flow(addresses[0], addresses[1], protocol, edge.port, names=names))
            for pod in placed:
                world.remove_pod(pod.key)

    def _kinds_of(self, end: Party) -> Sequence[Sequence[Pod | None]]:
        """Up to two pods of each kind that the policies tell apart. A running pod has the present
        labels, and the names of its ports."""
        if end.kind is not Kind.POD:
            return [[None]]
        if end not in self._kinds:
            running = self._running.get(end[:4], [])
            # A change breaks no recorded call of pods whose labels have never made one.
            alike = [pod for pod, found in running if found == end and len(self._policies) > 1]
            kinds: defaultdict[object, list[Pod]] = defaultdict(list)
            for pod in alike or [pod for pod, _ in running] or [_stand_in(end)]:
                kinds[self._signature(pod)].append(pod)
            self._kinds[end] = [each[:2] for each in kinds.values()]
        return self._kinds[end]

    def _signature(self, pod: Pod) -> object:
        """All that the policies can see of a pod."""
        named = self._named_labels
        labels = ((k, v if v in named[k] else None) for k, v in pod.labels.items() if k in named)
        inside = tuple(peer.contains(each) for peer in self._pod_networks for each in pod.addresses)
        return frozenset(labels), pod.ports, inside

    @cached_property
    def _named_labels(self) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        groups = (group for policy in chain(*self._policies) for group in pod_groups(policy))
        for each in chain.from_iterable(group.pods.requirements for group in set(groups)):
            found.setdefault(each.key, set()).update(each.values)
        return found

    @cached_property
    def _pod_networks(self) -> list[Networks]:
        """The peers of rules that may have the addresses of pods."""
        rules = (r for e in chain(*self._policies) for r in (*(e.ingress or ()), *(e.egress or ())))
        peers = {peer for rule in rules for peer in rule.peers or () if isinstance(peer, Networks)}
        return [
            peer
            for peer in peers
            if any(a.contains(b) or b.contains(a) for a, b in product(peer.blocks, self._blocks))
        ]

    @cached_property
    def _worlds(self) -> list[World]:
        return [self._make_world(each) for each in self._policies]

    @cached_property
    def _running(self) -> dict[tuple[object, ...], list[tuple[Pod, Party]]]:
        found: dict[tuple[object, ...], list[tuple[Pod, Party]]] = {}
        for pod in self._pods:
            end = party(pod)
            found.setdefault(end[:4], []).append((pod, end))
        return found

    @cached_property
    def _spare(self) -> dict[Family, list[Prefix]]:
        taken = {a for e in self._worlds[0].nodes.values() for a in (*e.addresses, *e.overlay)}
        taken.update(address for pod in self._pods for address in pod.addresses)
        return {each: spare_addresses(self._blocks, each, taken, 2) for each in Family}


def _stand_in(end: Party) -> Pod:
    added = {JOB_NAME: end.name} if end.controller.endswith("Job") else {}
    return Pod(PodKey(end.namespace, end.name), added | dict(end.labels))


def _is_by_name(decision: Decision) -> bool:
    return any(each.domain for each in decision.judgements)


def _reasons(decision: Decision) -> list[str]:
    """The policy decisions that lead to a verdict."""
    deciding = (each for each in decision.judgements if each.allowed is decision.allowed)
    return [judgement_text(each) for each in deciding if each.policies]
