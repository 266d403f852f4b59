"""Keeps the table in the kernel equal to the policies, with one transaction at a time."""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import TypeVar

from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Change, diff
from weave_npc.table_thread import TableInKernel, TableThread

# After a refusal the table is read back, so the next try differs from the one before.
RETRY_S = 1.0

_T = TypeVar("_T")

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Transactions:
    """How many there were since the start, and how long they took."""

    count: int = 0
    seconds: float = 0.0

    def add(self, seconds: float) -> None:
        """Counts one more."""
        self.count += 1
        self.seconds += seconds


class Writer:
    """Belongs to one event loop. The calls to the kernel run in a separate thread.

    During a transaction, further events are collected for the next one.
    """

    def __init__(
        self,
        enforcement: Enforcement,
        open_table: Callable[[], TableInKernel],
        interval_s: float,
        rng: random.Random,
        on_written: Callable[[Collection[Prefix]], None],
        prepare: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """`on_written` is called after each transaction, with the addresses whose connections to
        judge again. `prepare` is awaited before the changes for a transaction are taken."""
        self._prepare = prepare
        self._enforcement = enforcement
        self._interval_s = interval_s
        self._rng = rng
        self._table = TableThread(open_table)
        self._wanted = asyncio.Event()
        self._waiters: list[asyncio.Future[None]] = []
        # A change is settled only after all that were taken before it.
        self._turn = asyncio.Lock()
        self._on_written = on_written
        self.failure = "the policies are not in the kernel yet"
        # Packets by counter of the table, as of the last comparison.
        self.counters: dict[str, int] = {}
        self.transactions = Transactions()
        self.repairs = 0

    def request(self) -> None:
        """Requests a transaction with everything that happens until it begins. Never blocks."""
        self._wanted.set()

    async def settled(self) -> None:
        """Returns when everything that happened until now is in the kernel."""
        done = asyncio.get_running_loop().create_future()
        self._waiters.append(done)
        self.request()
        await done

    async def look(self, read: Callable[[TableInKernel], _T]) -> _T:
        """Reads from the table between two transactions. Raises OSError."""
        return await self._table.run(read)

    async def run(self) -> None:
        """Writes until it is cancelled. Call it once all objects are known."""
        async with self._turn:
            await self._repair_until_it_works()
        next_look = self._next_look()
        while True:
            try:
                async with asyncio.timeout_at(next_look):
                    await self._wanted.wait()
            except TimeoutError:
                await self.verify()
                next_look = self._next_look()
                continue
            async with self._turn:
                await self._write()

    async def verify(self) -> list[str]:
        """Compares the kernel with the policies and repairs it. Returns the
        names of the differences."""
        async with self._turn:
            await self._write()
            comparison, doubtful = self._comparison(), self._enforcement.take_doubtful()
            try:
                differences = await self._table.run(comparison)
            except Exception as error:
                is_bug = not isinstance(error, OSError)
                log.warning("cannot compare the table: %s", error, exc_info=is_bug)
                differences = await self._repair_until_it_works()
            if differences:
                self.repairs += 1
                log.warning("repaired: %s", "; ".join(differences[:5]))
                # The wrong table may have let forbidden connections begin.
                doubtful |= self._enforcement.local
            self._on_written(doubtful)
            return differences

    async def close(self, *, remove_table: bool = False) -> None:
        """Ends the thread. The table stays and remains in force, unless `remove_table` is set."""
        if remove_table:
            await self._table.run(lambda table: table.remove())
        await self._table.close()

    async def _write(self) -> None:
        if self._prepare is not None:
            await self._prepare()
        self._wanted.clear()
        waiters, self._waiters = self._waiters, []
        change, doubtful = self._enforcement.take_change(), self._enforcement.take_doubtful()
        if change:
            started = time.monotonic()
            try:
                await self._table.run(lambda table: table.carry_out(change))
            except OSError as error:
                log.warning("the kernel refused a change: %s", error)
                await self._repair_until_it_works()
            self._on_written(doubtful)
            self.transactions.add(time.monotonic() - started)
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def _repair_until_it_works(self) -> list[str]:
        while True:
            if self._prepare is not None:
                await self._prepare()
            # A refused change is not carried out: the comparison finds all of it.
            self._enforcement.take_change()
            try:
                differences = await self._table.run(self._comparison())
            except Exception as error:  # noqa: BLE001 - npc is not ready, and says why
                failure = str(error) if isinstance(error, OSError) else repr(error)
                if self.failure != failure:
                    log.warning("the policies cannot be written: %s", failure)
                self.failure = failure
                await asyncio.sleep(RETRY_S)
                continue
            self.failure = ""
            # Forbidden connections could begin before, also while the service was down.
            self._on_written(self._enforcement.local)
            return differences

    def _comparison(self) -> Callable[[TableInKernel], list[str]]:
        """Work for the thread, with the policies as they are at this moment."""
        change, desired = self._enforcement.take_change(), self._enforcement.table()

        def compare_and_repair(table: TableInKernel) -> list[str]:
            table.carry_out(change)
            differences = [] if table.base_is_right() else ["the fixed part of the table"]
            if differences:
                table.ensure()
            repair = diff(table.read(desired), desired)
            table.carry_out(repair)
            self.counters = table.counters()
            return differences + _names(repair)

        return compare_and_repair

    def _next_look(self) -> float:
        spread = 0.75 + self._rng.random() / 2
        return asyncio.get_running_loop().time() + self._interval_s * spread


def _names(change: Change) -> list[str]:
    """The names of the objects that a change concerns."""
    fields = {
        "missing": (change.new_counters, change.new_sets, change.new_chains),
        "different": (change.other_rules, change.other_blocks),
        "elements missing in": (change.new_elements,),
        "elements too many in": (change.old_elements,),
        "too much": (change.old_counters, change.old_sets, change.old_chains),
    }
    names = [f"{words} {n}" for words, parts in fields.items() for each in parts for n in each]
    return [*names, "different rules for DNS answers"] if change.new_reading else names
