"""Separates changes by other programs from changes that follow from new facts.

If an object was desired in the previous round and is missing or wrong now, another program changed
it. The same is true for an object that exists but was not desired before. All other differences
follow from what the router has learnt since.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from functools import cached_property

from weave_router.core.changes.diff import (
    Add,
    Change,
    LoadRuleset,
    Operation,
    Remove,
    UpdateSets,
)
from weave_router.core.state import Accept, KernelObject, KernelState


class Baseline:
    """The desired state of the previous round."""

    def __init__(self, desired: KernelState) -> None:
        self._desired = desired

    @cached_property
    def _keys(self) -> set[tuple[type, Hashable]]:
        return {(type(item), item.key) for each in _collections(self._desired) for item in each}

    def is_drift(self, operation: Operation) -> bool:
        """Whether the operation undoes a change by another program."""
        match operation:
            case Change(_, Accept()):
                # The chain belongs to another program, which may add rules to it.
                return False
            case Add(what) | Change(_, what):
                return any(what in each for each in _collections(self._desired))
            case Remove(what):
                return (type(what), what.key) not in self._keys
            case UpdateSets(removed, added):
                sets = self._desired.sets
                return all(
                    elements <= sets.get(name, frozenset()) for name, elements in added.items()
                ) and not any(
                    elements & sets.get(name, frozenset()) for name, elements in removed.items()
                )
            case LoadRuleset(body):
                return body == self._desired.ruleset


def _collections(state: KernelState) -> Iterable[Iterable[KernelObject]]:
    return (
        state.links,
        state.intruders,
        state.addresses,
        state.routes,
        state.rules,
        state.neighbours,
        state.fdb,
        state.sysctls,
        state.accepts,
    )
