"""Counts what the changed policies of each namespace add to one transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice

from weave_npc.core.enforcement.budget import Cost
from weave_npc.core.enforcement.chains import SharedChains
from weave_npc.core.enforcement.members import MemberSets
from weave_npc.core.enforcement.sets import NamedSet


class Edits:
    """`on_cost` learns the new rules and elements of each namespace with a changed policy."""

    def __init__(self, shared: SharedChains, sets: MemberSets) -> None:
        self._shared = shared
        self._sets = sets
        self._added: dict[str, tuple[int, list[NamedSet]]] = {}
        # The first change has the whole table, and is no edit.
        self._has_table = False
        self.on_cost: Callable[[str, Cost], None] = lambda *_: None

    def note(self, namespace: str) -> None:
        """Notes that a policy of the namespace has changed."""
        if self._has_table:
            self._added[namespace] = 0, []

    @contextmanager
    def counting(self, namespace: str) -> Iterator[None]:
        """Counts the chains and sets that the block begins to use, in place of earlier ones."""
        rules, unfilled = self._shared.rules, len(self._sets.unfilled)
        yield
        if namespace in self._added:
            new = islice(reversed(self._sets.unfilled), len(self._sets.unfilled) - unfilled)
            self._added[namespace] = self._shared.rules - rules, list(new)

    def report(self) -> None:
        """Calls `on_cost`. The new sets must have their elements."""
        self._has_table = True
        while self._added:
            namespace, (rules, sets) = self._added.popitem()
            self.on_cost(namespace, Cost(rules, elements=sum(map(self._sets.size_of, sets))))
