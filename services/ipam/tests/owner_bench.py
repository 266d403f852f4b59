"""An owner of the allocator with a store that a test controls."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import random
import time
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from weave_ipam.codec.store import STATE_FORMAT, state_of
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.values.documents import TOPIC_PAXOS, TOPIC_RING
from weave_ipam.core.values.effects import Effect, ReadFence, RegisterReturn
from weave_ipam.core.values.options import FamilyOptions, Options, Seeded
from weave_ipam.core.values.results import Allocated, PeerInfo, Result
from weave_ipam.driver.owner import Owner
from weave_ipam.driver.wall_clock import WallClock
from weave_ipam.testing.cluster import pod_key
from weave_model.attachment import Workload
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Genesis
from weave_runtime.store import Store
from weave_runtime.testing.store import MemoryBackend

ME = PeerName(b"\x02\0\0\0\0\x01")


RANGE = Prefix.parse("10.32.0.0/24")


TIMEOUT_S = 10.0


class Alone:
    """A performer for a peer without other peers and without a fence."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        self.performed: list[Effect] = []

    def perform(self, effect: Effect) -> None:
        self.performed.append(effect)
        if isinstance(effect, ReadFence):
            core = self._owner.allocator
            self._owner.post(lambda now: core.coordination.fence_read(effect.peer, None, now))
        elif isinstance(effect, RegisterReturn):
            inputs = self._owner.allocator.coordination
            self._owner.post(lambda now: inputs.return_registered(effect.epoch, now))


class SlowBackend(MemoryBackend):
    """A store in memory. The test can delay, count and fail its writes."""

    def __init__(self) -> None:
        super().__init__()
        self.gate = asyncio.Event()
        self.gate.set()

    async def write(self, batch: Any, *, until_boot: bool) -> None:
        await self.gate.wait()
        await super().write(batch, until_boot=until_boot)


class Bench:
    """An owner with its allocator. It has no other peers and is ready."""

    def __init__(
        self,
        backend: SlowBackend,
        store: Store,
        performer: type[Alone] = Alone,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.backend = backend
        # This time has passed in addition to that of `clock`.
        self.later_s = 0.0
        # The wall clock was set forward by this time.
        self.set_by_s = 0.0
        options = Options(
            name=ME,
            families=(FamilyOptions(RANGE, RANGE),),
            init=Seeded(Genesis((ME,))),
        )
        state = state_of(backend.entries, "memory")
        core = Allocator(options, state, random.Random(1), clock())
        wall_clock = WallClock(
            lambda: clock() + self.later_s + self.set_by_s, lambda: clock() + self.later_s
        )
        self.owner = Owner(core, store, wall_clock)
        self.performer = performer(self.owner)
        self.task = asyncio.create_task(self.owner.run(self.performer))

    async def ready(self) -> None:
        core = self.owner.allocator
        self.owner.post(lambda now: core.gossip.peers_changed([PeerInfo(ME)], now))
        for topic in (TOPIC_RING, TOPIC_PAXOS):
            self.owner.post(functools.partial(core.gossip.documents_synced, topic))
        self.owner.post(lambda now: core.adopt([], now))
        await self.owner.call(core.prime, timeout_s=TIMEOUT_S)

    async def allocate(
        self, name: str, *, timeout_s: float = TIMEOUT_S, until_boot: bool = False
    ) -> Allocated:
        core, key = self.owner.allocator, pod_key(name)
        allocated, _ = await self.owner.allocate(
            lambda id_, now: core.allocate(id_, key, Workload(), (), (), now),
            key,
            timeout_s=timeout_s,
            until_boot=until_boot,
        )
        return allocated

    async def release(self, name: str) -> Result:
        core, key = self.owner.allocator, pod_key(name)
        return await self.owner.call(
            lambda id_, now: core.release(id_, key, 0, now), timeout_s=TIMEOUT_S
        )

    async def held(self) -> set[str]:
        allocations = await self.owner.read(self.owner.allocator.allocations)
        return {allocation.key.container_id for allocation in allocations}

    def stored(self) -> set[str]:
        return {key.split("/")[2] for key in self.backend.entries if key.startswith("allocation/")}


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    backend = SlowBackend()
    store = await Store.open(backend, STATE_FORMAT)
    made = Bench(backend, store)
    await made.ready()
    yield made
    backend.gate.set()
    backend.failure = None
    made.task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await made.task
    await store.close()


async def steps(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)
