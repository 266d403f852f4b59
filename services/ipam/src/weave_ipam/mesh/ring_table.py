"""The rings that the router and npc watch."""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Family
from weave_model.ring import RingView
from weave_runtime.rpc.watch import Table


class RingTable(Table[Family, RingView]):
    """Shows the first rings of several families in one step.

    A watcher that has just started keeps the kernel as it is until it gets a ring. Then it removes
    what belongs to no ring, also the routes of a family whose ring comes a moment later.
    """

    def __init__(self) -> None:
        super().__init__()
        self._awaited: frozenset[Family] = frozenset()
        self._latest: dict[Family, RingView] = {}

    def hold_until(self, families: Iterable[Family]) -> None:
        """Shows no ring until each of these families has one."""
        self._awaited = frozenset(families)

    def put(self, key: Family, item: RingView) -> None:
        """Adds or replaces the ring of a family."""
        self._latest[key] = item
        if self._awaited <= self._latest.keys():
            self.update(self._latest)
