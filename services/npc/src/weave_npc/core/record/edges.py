"""Edges between workloads, and a sum of them in which no workload can push out another."""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.trials import CHECK_LABEL

# For each workload as a source, inside and outside the cluster. A port scan only fills the second.
MOST_ANSWERED, MOST_FAILED = 2000, 200
# For each workload as a destination, of each kind of source that is no pod.
MOST_CLIENTS = 200
# For each workload, domain name and port. Beyond it, connections keep the name, but no address.
MOST_OF_NAME = 200
# From the first number on, only workloads with few edges get more.
CROWDED, FULL, _FEW = 20_000, 30_000, 50


class Kind(enum.StrEnum):
    """What an end is."""

    POD = "pod"
    NODE = "node"
    OUTSIDE = "outside"
    # An address of the pod network without a known pod.
    UNKNOWN = "unknown"
    # The destinations beyond a limit. With a domain, only those of that name.
    OTHER = "other"


class Party(NamedTuple):
    """One end. See `Record.Party` in npc.proto, also for `Edge` and `Counts`."""

    kind: Kind
    namespace: str = ""
    name: str = ""
    controller: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    address: str = ""
    domain: str = ""


OTHER, UNKNOWN = Party(Kind.OTHER), Party(Kind.UNKNOWN)


class Edge(NamedTuple):
    """Connections to one port."""

    source: Party
    destination: Party
    direction: str
    protocol: str = ""
    port: int = 0
    via: str = ""

    @property
    def is_test(self) -> bool:
        """Whether these are the router's test packets: between its test pods, or pings of one."""
        kinds = {self.source.kind, self.destination.kind}
        return kinds == {Kind.UNKNOWN} or (kinds == {Kind.UNKNOWN, Kind.NODE} and not self.protocol)

    def is_check_in(self, namespace: str) -> bool:
        """Whether a pod of `kubectl weave check` in this namespace is at an end."""
        ends = (end for end in self[:2] if end.kind is Kind.POD and end.namespace == namespace)
        return any(CHECK_LABEL in dict(end.labels) for end in ends)

    def may_concern(self, namespaces: Collection[str]) -> bool:
        """Whether a pod of one of them is at an end, or may be."""
        known = {end.namespace for end in (self.source, self.destination) if end.kind is Kind.POD}
        return not known or self.destination == OTHER or not known.isdisjoint(namespaces)


@dataclass(slots=True)
class Counts:
    """`passed` are the first packets that policies let pass, with or without an answer."""

    last_s: int = 0
    answered: int = 0
    passed: int = 0
    blocked: int = 0
    open: int = 0

    @property
    def has_failed(self) -> bool:
        """Whether there were connections, and none had an answer."""
        return bool(self.passed or self.blocked) and not (self.answered or self.open)

    def add(self, other: Counts) -> None:
        """Adds those of another time."""
        self.last_s, self.open = max(self.last_s, other.last_s), max(self.open, other.open)
        self.answered += other.answered
        self.passed += other.passed
        self.blocked += other.blocked


class Ledger:
    """Beyond a limit, edges are summed up under a vaguer one. No connection goes uncounted."""

    def __init__(self) -> None:
        self.edges: dict[Edge, Counts] = {}
        self._used: Counter[tuple[object, ...]] = Counter()

    def add(self, edge: Edge, counts: Counts) -> None:
        """`counts` stays the caller's."""
        if edge not in self.edges:
            edge = self._place(edge, is_answered=not counts.has_failed)
        self.edges.setdefault(edge, Counts()).add(counts)

    def restore(self, edge: Edge, counts: Counts) -> None:
        """Puts an edge back that a ledger has had. It counts for the limits, but ignores them."""
        self._place(edge, is_answered=not counts.has_failed)
        self.edges[edge] = counts

    def _place(self, edge: Edge, *, is_answered: bool) -> Edge:
        source, destination = edge[:2]
        if len(self.edges) >= FULL:
            return Edge(UNKNOWN, OTHER, edge.direction)
        owner = source if source.kind is Kind.POD else destination
        # The cluster, outside addresses, and names without addresses each have their limits.
        reach = destination.kind if destination.kind is Kind.OUTSIDE or destination.domain else None
        account = source.kind, reach, *owner[:4], is_answered
        of_name = *account, destination.domain, edge.protocol, edge.port
        is_full = destination.address and self._used[of_name] >= MOST_OF_NAME
        if not is_full and self._takes(account, source.kind, is_answered):
            self._used.update([of_name] if destination.domain else [])
            return edge
        if destination.domain and destination.address:
            named = edge._replace(destination=OTHER._replace(domain=destination.domain), via="")
            return named if named in self.edges else self._place(named, is_answered=is_answered)
        if source.kind is not Kind.POD:
            # All clients of a public server are one edge, which keeps its port.
            vague = edge._replace(source=Party(source.kind), via="")
            if vague in self.edges or self._takes((*owner[:4], is_answered), None, is_answered):
                return vague
            source = vague.source
        return Edge(source, OTHER, edge.direction, edge.protocol)

    def _takes(self, account: tuple[object, ...], kind: Kind | None, is_answered: bool) -> bool:
        most = (MOST_ANSWERED if is_answered else MOST_FAILED) if kind is Kind.POD else MOST_CLIENTS
        if self._used[account] >= (_FEW if len(self.edges) >= CROWDED else most):
            return False
        self._used[account] += 1
        return True
