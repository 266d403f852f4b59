"""Looks for policies that cannot work, after pods or policies have changed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from itertools import takewhile

from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.futility import Futility
from weave_npc.policies.policies import Policies
from weave_policy.facts import Pod
from weave_policy.policy import PolicyRef
from weave_runtime.tasks.cancelling import in_thread_until_cancelled

# A finding counts when two looks have it, because the pods of an application come one by one.
PAUSE_S = 3.0
# This limits the looks to a hundredth of a CPU, whatever the cluster has.
_PAUSE_PER_CPU_TIME = 100

_Found = dict[PolicyRef, tuple[str, ...]]


class FutilePolicies:
    """Belongs to one event loop."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._has_news = asyncio.Event()
        self._has_news.set()

    def request(self) -> None:
        """Pods, namespaces or policies may have changed. Never blocks."""
        self._has_news.set()

    async def run(self, policies: Policies, host_pods: Callable[[], Iterable[Pod]]) -> None:
        """Tells `policies` until it is cancelled. Call it once all pods are known."""
        before: _Found = {}
        cpu_s = 0.0
        while True:
            await self._has_news.wait()
            await asyncio.sleep(max(PAUSE_S, cpu_s * _PAUSE_PER_CPU_TIME))
            self._has_news.clear()
            found, cpu_s = await self._look(host_pods())
            policies.put_futile({ref: each for ref, each in found.items() if ref in before})
            if found.keys() - before.keys():
                self.request()
            before = found

    async def _look(self, host_pods: Iterable[Pod]) -> tuple[_Found, float]:
        world = self._world
        if not world.policies:
            return {}, 0.0
        facts = list(world.pods.values()), list(host_pods), dict(world.namespaces)
        listed = list(world.policies.values())

        def work(is_cancelled: Callable[[], bool]) -> tuple[_Found, float]:
            start_s, futility = time.thread_time(), Futility(*facts, listed)
            wanted = takewhile(lambda _: not is_cancelled(), listed)
            found = {each.ref: texts for each in wanted if (texts := futility.texts(each))}
            return found, time.thread_time() - start_s

        # New pods must not wait for it.
        return await in_thread_until_cancelled(work)
