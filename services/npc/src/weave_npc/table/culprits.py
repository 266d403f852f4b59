"""Finds the policies for which the kernel refuses a change, so that the others take effect."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.rules import Chain
from weave_npc.table.table_thread import TableThread
from weave_policy.policy import PolicyRef


class Culprits:
    """Belongs to the writer, which takes no change while a method runs."""

    def __init__(self, enforcement: Enforcement, table: TableThread, pause_s: float) -> None:
        self._enforcement = enforcement
        self._table = table
        self._pause_s = pause_s
        self._refused: list[PolicyRef] = []
        self._refused_at = 0.0

    async def refuse(self, error: OSError) -> bool:
        """Tries the new policies in a table that no packet meets, and closes those that fail.

        False: no policy is the cause of the error. Raises OSError.
        """
        world = self._enforcement.world
        suspects = self._enforcement.unwritten(await self._table.run(lambda t: t.chain_names()))
        tried = {ref: world.policies.get(ref) for ref in suspects}
        # A kernel that refuses even an empty table has another fault.
        if not await self._is_taken([], suspects):
            return False
        found = await self._failing(sorted(suspects, key=lambda r: len(suspects[r])), [], suspects)
        for ref in found:
            # It may have been changed or deleted meanwhile.
            if ref in world.policies and world.policies[ref] is tried[ref]:
                reason = f"the kernel of a node does not take it ({error.strerror})"
                self._enforcement.refusals.refuse(ref, reason)
                self._refused.append(ref)
                self._refused_at = time.monotonic()
        return bool(found)

    def pardon(self) -> None:
        """Lets refused policies try again after the pause. The kernel may have lacked memory."""
        if time.monotonic() - self._refused_at >= self._pause_s:
            while self._refused:
                self._enforcement.refusals.lift(self._refused.pop())

    async def _failing(
        self, refs: Sequence[PolicyRef], taken: list[PolicyRef], rules: Mapping[PolicyRef, Chain]
    ) -> list[PolicyRef]:
        """Adds those to `taken` that the kernel takes beside them, and returns the others."""
        if await self._is_taken([*taken, *refs], rules):
            taken += refs
            return []
        if len(refs) <= 1:
            return list(refs)
        half = len(refs) // 2
        first = await self._failing(refs[:half], taken, rules)
        return first + await self._failing(refs[half:], taken, rules)

    async def _is_taken(self, refs: Sequence[PolicyRef], rules: Mapping[PolicyRef, Chain]) -> bool:
        trial = self._enforcement.trial(rules[ref] for ref in refs)
        return await self._table.run(lambda table: table.would_take(trial))
