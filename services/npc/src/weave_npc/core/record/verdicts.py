"""Judges recorded edges. Their pods may be gone, so stand-ins take their places."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from weave_model.prefix import Family, Prefix
from weave_model.workloads import JOB_NAME
from weave_npc.core.cluster.world import World
from weave_npc.core.record.edges import Edge, Kind, Party
from weave_npc.core.record.parties import party
from weave_npc.core.verdicts.explain import judgement_text
from weave_npc.core.verdicts.regions import spare_addresses
from weave_npc.core.verdicts.verdict import Decision, Flow, decide
from weave_policy.facts import Pod, PodKey, Protocol
from weave_policy.policy import Policy

# RFC 5737: no host has it.
_EXAMPLE = "198.51.100.1"


class Judge:
    """Copies the facts at once. Afterwards another thread may use it."""

    def __init__(self, world: World, node: str, policies: Iterable[Policy]) -> None:
        facts = dict(world.namespaces), dict(world.nodes), (), list(policies)
        self._make_world = partial(World.of, *facts, strict_node_egress=world.strict_node_egress)
        self._pods = list(world.pods.values())
        self._blocks = world.pod_space.blocks
        self._node = node
        self._world: World | None = None
        self._running: defaultdict[tuple[object, ...], dict[Party, Pod]] = defaultdict(dict)
        self._spare: dict[Family, list[Prefix]] = {}

    def decide(self, edge: Edge) -> Decision | None:
        """None: an end is not known. Without its addresses, only a rule with its name is sure."""
        if edge.destination.domain and not edge.destination.address:
            example = edge.destination._replace(address=_EXAMPLE)
            found = self.decide(edge._replace(destination=example))
            return found if found and any(each.domain for each in found.judgements) else None
        ends = edge.source, edge.destination
        if not all(end.kind is Kind.POD or end.address for end in ends):
            return None
        world = self._world or self._prepare()
        others = [Prefix.parse(end.address) for end in ends if end.address]
        spare = self._spare[others[0].family if others else min(self._spare, key=self._is_unused)]
        addresses = []
        for end, address, role in zip(ends, spare, ("egress", "ingress"), strict=True):
            addresses.append(Prefix.parse(end.address) if end.address else address)
            if end.kind is Kind.POD:
                node = self._node if edge.direction in (role, "local") else ""
                key = PodKey(end.namespace, end.name, role)
                world.put_pod(replace(self._model(end), key=key, addresses=(address,), node=node))
        protocol = Protocol(edge.protocol) if edge.protocol else None
        names = (edge.destination.domain,) if edge.destination.domain else ()
        decision = decide(world, Flow(addresses[0], addresses[1], protocol, edge.port, names=names))
        for key in list(world.pods):
            world.remove_pod(key)
        return decision

    def _prepare(self) -> World:
        self._world = self._make_world()
        for pod in self._pods:
            found = party(pod)
            self._running[found[:4]][found] = pod
        taken = {a for node in self._world.nodes.values() for a in (*node.addresses, *node.overlay)}
        self._spare = {each: spare_addresses(self._blocks, each, taken, 2) for each in Family}
        return self._world

    def _is_unused(self, family: Family) -> bool:
        return not any(block.family is family for block in self._blocks)

    def _model(self, end: Party) -> Pod:
        """A running pod has the present labels, and the names of its ports."""
        if running := self._running.get(end[:4]):
            return running.get(end) or next(iter(running.values()))
        added = {JOB_NAME: end.name} if end.controller.endswith("Job") else {}
        return Pod(PodKey(end.namespace, end.name), added | dict(end.labels))


def reasons(decision: Decision) -> list[str]:
    """The policy decisions that lead to a verdict."""
    deciding = (each for each in decision.judgements if each.allowed is decision.allowed)
    return [judgement_text(each) for each in deciding if each.policies]
