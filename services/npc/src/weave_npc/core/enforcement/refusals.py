"""The policies that this node does not enforce as written, although they are within the limits.

The world has the closed form of each. So the table, `explain` and the running connections agree.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from weave_npc.core.cluster.world import World
from weave_policy.policy import Policy, PolicyRef, refused


class _Refusal(NamedTuple):
    written: Policy
    problem: str


class Refusals:
    """`exchange` replaces a policy of the world. `on_change` learns of each new or ended one."""

    def __init__(self, world: World, exchange: Callable[[PolicyRef, Policy], None]) -> None:
        self._world = world
        self._exchange = exchange
        self._all: dict[PolicyRef, _Refusal] = {}
        # By namespace. No set is empty. The kernel has refused the others.
        self.over_budget: dict[str, set[PolicyRef]] = {}
        self.on_change: Callable[[PolicyRef], None] = lambda _: None

    def written(self, policy: Policy) -> Policy:
        """Returns a policy of the world as its object has it."""
        return self._all[policy.ref].written if policy.ref in self._all else policy

    def problem(self, ref: PolicyRef) -> str:
        """Says why a policy is refused, and what it does instead. Empty: it is not refused."""
        return self._all[ref].problem if ref in self._all else ""

    def refuse(self, ref: PolicyRef, reason: str) -> None:
        """Closes a policy of the world."""
        written = self.written(self._world.policies[ref])
        closed, (problem,) = refused(written, reason)
        self._all[ref] = _Refusal(written, problem)
        self._exchange(ref, closed)
        self.on_change(ref)

    def lift(self, ref: PolicyRef) -> None:
        """Puts a policy in force as it is written. One that is not refused stays as it is."""
        if refusal := self._all.get(ref):
            self.forget(ref)
            self._exchange(ref, refusal.written)

    def forget(self, ref: PolicyRef) -> None:
        """Ends the refusal of a policy that is replaced or gone."""
        if self._all.pop(ref, None):
            self.over_budget.get(ref.namespace, set()).discard(ref)
            if not self.over_budget.get(ref.namespace, True):
                del self.over_budget[ref.namespace]
            self.on_change(ref)

    def put_over_budget(self, namespace: str, reasons: Mapping[PolicyRef, str]) -> bool:
        """Takes all policies of a namespace that do not fit. Returns whether they are others."""
        before = set(self.over_budget.get(namespace, ()))
        for ref in before - reasons.keys():
            self.lift(ref)
        for ref in reasons.keys() - before:
            self.refuse(ref, reasons[ref])
            self.over_budget.setdefault(namespace, set()).add(ref)
        return before != reasons.keys()
