"""Ends the connections of addresses that pods have released.

Connection tracking remembers an address for up to five days, with its translations. A later pod
with the same address would inherit them: replies to another pod, or a masquerade that leads
nowhere. So these entries go before the address is allocated again, without delaying a DEL.

This process does not see each release: a router may be killed before its sweep, and a block may
come from another node. Established connections pass policies. So after a start or a change of the
ring, the next pod waits for a survey of the addresses that still have entries.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

from weave_model.prefix import Prefix
from weave_router.core.errors import KernelRefused
from weave_router.kernel.tracking import Tracking
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Addresses released within this time are swept together, because each sweep reads the whole table.
# For 100,000 entries that takes some 0.3 s of CPU time. A released address is in quarantine for 60
# s.
GATHER_S = 5.0

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Batch:
    addresses: set[Prefix] = field(default_factory=set)
    is_over: asyncio.Event = field(default_factory=asyncio.Event)


class Sweeper:
    """Sweeps released addresses, many at once. Belongs to one event loop."""

    def __init__(self, tracking: Tracking) -> None:
        self._tracking = tracking
        # Its own thread: a large table takes long to read, and no attach must wait for it.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="sweep")
        self._gathered = _Batch()
        self._running = _Batch()
        self._lock = asyncio.Lock()
        self._has_some = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self._sweeping = Retried("end connections of released addresses")
        self._surveying = asyncio.Lock()
        self._surveyed: object = None
        self._tracked: set[bytes] = set()

    async def inherited(self, addresses: Iterable[Prefix], era: object) -> list[Prefix]:
        """Those that may have entries of a former owner.

        The table is read once for each `era`, which is compared by identity. None: for each call.
        """
        async with self._surveying:
            if era is None or era is not self._surveyed:
                try:
                    self._tracked = await run_in(self._thread, self._tracking.mentioned)
                except KernelRefused:
                    # Their sweep reports it.
                    return list(addresses)
                self._surveyed = era
            return [each for each in addresses if each.to_bytes() in self._tracked]

    def release(self, addresses: Iterable[Prefix]) -> None:
        """Records that no pod has these addresses any more."""
        self._gathered.addresses.update(addresses)
        self._has_some.set()

    async def settled(self, addresses: Iterable[Prefix]) -> None:
        """Returns when none of these addresses waits for a sweep. Connections
        tracked from now on stay.

        `run` must be active.
        """
        wanted = set(addresses)
        if not wanted.isdisjoint(self._gathered.addresses):
            self._is_urgent.set()
        for batch in (self._running, self._gathered):
            if not wanted.isdisjoint(batch.addresses):
                await batch.is_over.wait()

    def is_settled(self, addresses: Iterable[Prefix]) -> bool:
        """Whether `settled` would return at once."""
        waiting = self._running.addresses | self._gathered.addresses
        return waiting.isdisjoint(addresses)

    async def run(self) -> None:
        """Sweeps forever. A failed sweep is not repeated: most entries soon expire, and by then
        another pod may have the address."""
        while True:
            await self._has_some.wait()
            await is_set_within(self._is_urgent, GATHER_S)
            await self._sweep()

    async def close(self) -> None:
        """Sweeps the remaining addresses."""
        await self._sweep()
        self._thread.shutdown()

    async def _sweep(self) -> None:
        async with self._lock:
            batch = self._running = self._gathered
            self._gathered = _Batch()
            self._has_some.clear()
            self._is_urgent.clear()
            try:
                if batch.addresses:
                    await self._remove(frozenset(batch.addresses))
            finally:
                batch.is_over.set()

    async def _remove(self, addresses: frozenset[Prefix]) -> None:
        loop = asyncio.get_running_loop()
        work = partial(self._tracking.remove, addresses)
        try:
            count = await loop.run_in_executor(self._thread, work)
        except KernelRefused as error:
            self._sweeping.failed(error)
            return
        self._sweeping.succeeded()
        self._tracked -= {each.to_bytes() for each in addresses}
        log.debug("ended connections", extra={"addresses": len(addresses), "connections": count})
