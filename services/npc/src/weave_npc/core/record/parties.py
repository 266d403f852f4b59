"""Turns the addresses of connections into edges between workloads."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from weave_model.prefix import Prefix, format_address
from weave_model.workloads import Workload, stable_labels, workload_of
from weave_npc.core.cluster.overlay_addresses import known_as
from weave_npc.core.cluster.world import World
from weave_npc.core.record.edges import OTHER, UNKNOWN, Edge, Kind, Party
from weave_policy.facts import ISOLATED, OPEN, Node, Pod, Protocol

_MOST_LABELS = 32
VIA_NODE = "node"


class Ends(NamedTuple):
    """Connections as the kernel tells them apart. Without a destination: all others of a source."""

    source: Prefix
    destination: Prefix | None
    protocol: Protocol | None
    port: int
    # The destination before DNAT.
    asked: Prefix | None


def workload(pod: Pod) -> Workload:
    """The name of a pod without an object ends with its uid."""
    return workload_of(pod.key.namespace, pod.key.name.partition(" ")[0], pod.labels)


def party(pod: Pod) -> Party:
    """What a pod has in common with its successors."""
    if pod.key.namespace in (ISOLATED, OPEN):
        return UNKNOWN
    found = workload(pod)
    # Labels without a prefix, and those of app.kubernetes.io, are the usual ones of selectors.
    labels = sorted(
        stable_labels(found, pod.labels).items(),
        key=lambda label: ("/" in label[0].removeprefix("app.kubernetes.io/"), label),
    )
    return Party(Kind.POD, *found, tuple(labels[:_MOST_LABELS]))


def split_count(connections: int, names: int) -> list[int]:
    """Divides connections among the names of an address. The first name is the newest.

    Each older name gets one connection while there are enough, and the newest gets the rest.
    5 connections and 3 names give 3, 1, 1. 2 connections and 3 names give 1, 1, 0.
    """
    older = [1 if number < connections else 0 for number in range(1, names)]
    return [max(1, connections - sum(older)), *older] if names else []


class Parties:
    """Knows the cluster of one moment. `departed` has the pods that have just lost addresses."""

    def __init__(
        self, world: World, node: str, local: Mapping[Prefix, Pod], departed: Mapping[Prefix, Pod]
    ) -> None:
        self._world = world
        self._node = node
        self._local = local
        self._departed = departed
        self._known: dict[Prefix, tuple[Party, bool]] = {}
        self._names: dict[tuple[Prefix, ...], list[str]] = {}
        self._nodes: dict[Prefix, Node] | None = None

    def edges(self, ends: Ends, count: int, *, is_open: bool = False) -> Iterator[tuple[Edge, int]]:
        """The edges of these connections, each with its share of them.

        Nothing tells for which name of an address a pod has connected. So each name gets an edge.
        """
        edge, names = self._edge(ends), list[str]()
        if ends.destination and edge.destination.kind is Kind.OUTSIDE:
            names = self._names_of(ends.source, ends.destination)
        # An open connection is found in each period, and must not wander between the names.
        ordered = sorted(names) if is_open else names
        for name, share in zip(ordered, split_count(count, len(names)), strict=True):
            yield edge._replace(destination=edge.destination._replace(domain=name)), share
        if not names:
            yield edge, count

    def is_vacant(self, address: Prefix) -> bool:
        """Whether it is an address for pods that nothing has now."""
        is_taken = address in self._local or self._world.pods_at(address) or self._node_at(address)
        return not is_taken and self._world.pod_space.contains(address)

    def _names_of(self, *pair: Prefix) -> list[str]:
        """The same for the first packets of connections and for their answers."""
        if pair not in self._names:
            # Policies may have read answers before the recording began.
            earlier = self._world.lookups.names_of(*pair)[:1]
            self._names[pair] = self._world.recorded_names(*pair) or earlier
        return self._names[pair]

    def _edge(self, ends: Ends) -> Edge:
        source, is_from_here = self._at(ends.source)
        target, is_to_here = self._at(ends.destination) if ends.destination else (OTHER, False)
        direction = ("local" if is_to_here else "egress") if is_from_here else "ingress"
        via = ""
        if ends.asked and ends.asked != ends.destination:
            via = VIA_NODE if self._at(ends.asked)[0].kind is Kind.NODE else _text(ends.asked)
        return Edge(source, target, direction, str(ends.protocol or ""), ends.port, via)

    def _at(self, address: Prefix) -> tuple[Party, bool]:
        """Also whether it is a pod of this node."""
        if address not in self._known:
            pod = self._local.get(address) or next(iter(self._world.pods_at(address)), None)
            if pod is None and (node := self._node_at(address)):
                # Policies know a node by the addresses of its Node object.
                named = known_as(node).get(address, (address,))[0]
                self._known[address] = Party(Kind.NODE, name=node.name, address=_text(named)), False
            elif pod := pod or self._departed.get(address):
                self._known[address] = party(pod), pod.node == self._node
            elif self._world.pod_space.contains(address):
                self._known[address] = UNKNOWN, False
            else:
                self._known[address] = Party(Kind.OUTSIDE, address=_text(address)), False
        return self._known[address]

    def _node_at(self, address: Prefix) -> Node | None:
        if self._nodes is None:
            self._nodes = {
                each: node
                for node in self._world.nodes.values()
                for each in (*node.other_addresses, *node.overlay, *node.addresses)
            }
        return self._nodes.get(address)


def _text(address: Prefix) -> str:
    return format_address(address.family, address.address)
