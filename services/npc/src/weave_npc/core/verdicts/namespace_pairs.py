"""Counts connections between namespaces. Each pair becomes a time series, so their number is
limited."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Flow

MAX_PAIRS = 100
# No namespace has such a name.
NODE, OUTSIDE, OTHER = "(node)", "(outside)", "(other)"


class Pair(NamedTuple):
    """Where connections begin and end: the name of a namespace, or one of the words above."""

    source: str
    destination: str


# All pairs beyond the limit.
OTHERS = Pair(OTHER, OTHER)


class NamespacePairs:
    """The number of connections by pair."""

    def __init__(self, world: World) -> None:
        self._world = world
        # It always has an entry, so queries find data before the first connection.
        self.counts = Counter({OTHERS: 0})

    def add(self, flow: Flow, count: int = 1) -> None:
        """Counts connections."""
        pair = Pair(self._area(flow.source), self._area(flow.destination))
        is_known = pair in self.counts or len(self.counts) <= MAX_PAIRS
        self.counts[pair if is_known else OTHERS] += count

    def _area(self, address: Prefix) -> str:
        if pods := self._world.pods_at(address):
            return pods[0].key.namespace
        return NODE if any(node.has(address) for node in self._world.nodes.values()) else OUTSIDE
