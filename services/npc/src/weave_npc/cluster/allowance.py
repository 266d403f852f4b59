"""Limits the time that the policies of one namespace take from the event loop.

A verdict asks each policy of its pod, which takes 30 ms with 10,000 of them. A tenant could keep
npc busy for ever by the packets of such a pod, or by edits of a large policy.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.facts import Pod

# So much of each piece of work does not count. An ordinary verdict or policy takes far less.
_FREE_S = 0.002
# A namespace that was quiet may take so much at once.
_BURST_S = 0.1


class Allowance:
    """Gives each namespace a share of the time. Belongs to one event loop."""

    def __init__(self, share: float) -> None:
        self._share = share
        # When each namespace will have paid for the time that it has taken.
        self._paid_at: dict[str, float] = {}

    def has(self, namespace: str) -> bool:
        """Tells whether the namespace may take more time now."""
        if namespace not in self._paid_at:
            return True
        owed_s = self._paid_at[namespace] - time.monotonic()
        if owed_s <= 0:
            del self._paid_at[namespace]
        return owed_s * self._share < _BURST_S

    @contextmanager
    def spending(self, namespaces: Collection[str]) -> Iterator[None]:
        """Counts the CPU time of the block for each of the namespaces."""
        begun_s = time.thread_time()
        yield
        self.charge(namespaces, time.thread_time() - begun_s)

    def allows(self, world: World, flow: Flow, local: Mapping[Prefix, Pod]) -> bool | None:
        """Decides for these pods. None: a pod has no time left, and the other one has not denied.

        So the policies of a quiet pod apply at once, whatever the other end has.
        """
        found: bool | None = True
        for address in dict.fromkeys((flow.source, flow.destination)):
            if (pod := local.get(address)) is None:
                continue
            if not self.has(pod.key.namespace):
                found = None
                continue
            begun_s = time.thread_time()
            is_allowed = decide(world, flow, {address: pod}).allowed
            self.charge([pod.key.namespace], time.thread_time() - begun_s)
            if not is_allowed:
                return False
        return found

    def charge(self, namespaces: Collection[str], seconds: float) -> None:
        """Counts this time for each of the namespaces."""
        if (seconds := seconds - _FREE_S) > 0:
            now = time.monotonic()
            for each in namespaces:
                self._paid_at[each] = max(now, self._paid_at.get(each, 0)) + seconds / self._share
