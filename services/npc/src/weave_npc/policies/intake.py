"""Reads the policies that are within the limits, and closes the others."""

from __future__ import annotations

from weave_npc.cluster.policy_objects import PackedPolicy
from weave_npc.core.policies.limits import Quotas
from weave_npc.core.policies.policy import PolicyRef
from weave_npc.policies.policies import Policies


class Intake:
    """Keeps each object, because a refused policy gets room when another one goes."""

    def __init__(self, policies: Policies) -> None:
        self._policies = policies
        self._quotas = Quotas()
        self._packed: dict[PolicyRef, PackedPolicy] = {}
        self._unsettled: dict[PolicyRef, None] = {}

    def put(self, packed: PackedPolicy) -> None:
        """Takes a policy. It counts from the next `settle`."""
        if self._packed.get(packed.about.ref) != packed:
            self._packed[packed.about.ref] = packed
            self._unsettled |= dict.fromkeys(self._quotas.put(packed.weight))

    def remove(self, ref: PolicyRef) -> None:
        """Forgets a deleted policy."""
        self._packed.pop(ref, None)
        self._unsettled |= dict.fromkeys(self._quotas.remove(ref))
        self._unsettled.pop(ref, None)
        self._policies.remove(ref)

    def settle(self) -> None:
        """Passes the changes on. Call it after an event, and after a whole list."""
        refs, self._unsettled = self._unsettled, {}
        for ref in refs:
            self._policies.put(self._packed[ref].unpack(self._quotas.refusal(ref)))
