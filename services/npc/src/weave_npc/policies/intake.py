"""Reads the policies that are within the limits, and closes the others."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable

from weave_npc.cluster.allowance import Allowance
from weave_npc.cluster.policy_objects import PackedPolicy
from weave_npc.core.enforcement.budget import Cost
from weave_npc.policies.policies import Policies
from weave_policy.limits import Quotas
from weave_policy.policy import PolicyRef

# For reading and writing the changes of a namespace. Reading 2 MiB takes half a second.
_SHARE_OF_TIME = 0.25
# A transaction is charged by its size, because the next edits arrive before it ends.
_RULE_S, _ELEMENT_S = 60e-6, 15e-6
# Writing postpones the next edit by at most six seconds. New pods wait for it, and have only ten.
_MOST_CHARGED_S = 6 * _SHARE_OF_TIME
_AGAIN_S = 0.1


class Intake:
    """Keeps each object, because a refused policy gets room when another one goes.

    Belongs to one event loop. `on_due` is called when `settle` has postponed something.
    """

    def __init__(self, policies: Policies, on_due: Callable[[], None]) -> None:
        self._policies = policies
        self._on_due = on_due
        self._quotas = Quotas()
        self._packed: dict[PolicyRef, PackedPolicy] = {}
        # By namespace.
        self._unsettled: defaultdict[str, dict[PolicyRef, None]] = defaultdict(dict)
        self._awaited: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        self._allowance = Allowance(_SHARE_OF_TIME)
        self._timer: asyncio.TimerHandle | None = None

    def put(self, packed: PackedPolicy) -> None:
        """Takes a policy. It counts from the next `settle`."""
        known = self._packed.get(packed.about.ref)
        # The weight has the resource version, which each new label changes.
        if known is None or known._replace(weight=packed.weight) != packed:
            self._packed[packed.about.ref] = packed
            self._unsettle(self._quotas.put(packed.weight))

    def remove(self, ref: PolicyRef) -> None:
        """Forgets a deleted policy at the next `settle`."""
        self._packed.pop(ref, None)
        self._unsettle([ref, *self._quotas.remove(ref)])

    def settle(self, *, may_postpone: bool) -> None:
        """Passes the changes on. Call it after an event, and after a whole list.

        The changes of a namespace that has no time left wait together. So an old policy does not
        go before its successor has come.
        """
        for namespace in list(self._unsettled):
            if may_postpone and namespace and not self._allowance.has(namespace):
                continue
            for ref in self._unsettled.pop(namespace):
                with self._allowance.spending([namespace] if may_postpone else ()):
                    self._pass_on(ref)
            if awaited := self._awaited.pop(namespace, None):
                awaited.set()
        if self._unsettled and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_AGAIN_S, self._wake)

    async def settled(self, namespace: str) -> None:
        """Returns when the changes of a namespace that are postponed now are passed on."""
        if namespace in self._unsettled:
            await self._awaited[namespace].wait()

    def charge(self, namespace: str, cost: Cost) -> None:
        """Counts the time in which the kernel takes the changes of a namespace."""
        seconds = cost.rules * _RULE_S + cost.elements * _ELEMENT_S
        self._allowance.charge([namespace], min(seconds, _MOST_CHARGED_S))

    def _unsettle(self, refs: Iterable[PolicyRef]) -> None:
        for ref in refs:
            self._unsettled[ref.namespace][ref] = None

    def _pass_on(self, ref: PolicyRef) -> None:
        if packed := self._packed.get(ref):
            self._policies.put(packed.unpack(self._quotas.refusal(ref)))
        else:
            self._policies.remove(ref)

    def _wake(self) -> None:
        self._timer = None
        self._on_due()
