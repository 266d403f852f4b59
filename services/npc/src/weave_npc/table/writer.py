"""Keeps the table in the kernel equal to the policies, with one transaction at a time."""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, TypeVar

from weave_model.prefix import Prefix
from weave_netlink.policy_table import FALLBACK
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.local_pods import Protected
from weave_npc.core.enforcement.table import Change, Table, diff
from weave_npc.core.names.lookups import Allowed
from weave_npc.table.fallback_file import FallbackFile
from weave_npc.table.table_thread import TableInKernel, TableThread
from weave_runtime.readers import keep_reading
from weave_runtime.retried import Retried
from weave_runtime.waits import is_set_within

# After a refusal the table is read back, so the next try differs from the one before.
RETRY_S = 1.0
_WHOLE = "the whole table"
# An object that none of our rules uses opens nothing.
_SURPLUS = "too much"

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


class _Doubt(NamedTuple):
    """Since when the table may be wrong. `is_exact`: the kernel reported a change at that time."""

    since_s: float
    is_exact: bool


class Writer:
    """Belongs to one event loop. The calls to the kernel run in a separate thread.

    During a transaction, further events are collected for the next one. A change by another program
    is repaired at its event.
    """

    def __init__(
        self,
        enforcement: Enforcement,
        open_table: Callable[[], TableInKernel],
        file: FallbackFile,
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
        # Gets the seconds in which pods were without their policies, and whether they are exact.
        self.on_gap: Callable[[float, bool], None] = lambda *_: None
        self._work = Retried("write the network policies")
        self._heard: TableInKernel | None = None
        self._is_first = True
        self._file = file
        # 0: no table is known to be ours.
        self._identity, age_s = file.former()
        self._doubt = _Doubt(time.monotonic() - age_s, is_exact=False) if self._identity else None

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

    async def lookups(self) -> list[Allowed]:
        """Those of the former process. A saved ruleset has none that count. Raises OSError."""
        return await self._table.run(lambda table: [] if self._is_lost(table) else table.lookups())

    async def run(self) -> None:
        """Writes until it is cancelled. Call it once all objects are known."""
        keeping = asyncio.create_task(self._file.keep(lambda: not (self.failure or self._doubt)))
        try:
            with self._work:
                await self._follow()
        finally:
            keeping.cancel()
            self._stop_listening()

    async def verify(self) -> list[str]:
        """Compares the kernel with the policies and repairs it. Returns the
        names of the differences."""
        async with self._turn:
            return await self._repair_until_it_works()

    async def close(self, *, remove_table: bool = False) -> None:
        """Ends the thread. The table stays and remains in force, unless `remove_table` is set."""
        self._stop_listening()
        if remove_table:
            self._file.remove()
            await self._table.run(lambda table: table.remove())
        await self._table.close()

    async def _follow(self) -> None:
        while True:
            await self.verify()
            next_look = self._next_look()
            while self._doubt is None:
                left_s = next_look - asyncio.get_running_loop().time()
                if left_s <= 0 or not await is_set_within(self._wanted, left_s) or self._doubt:
                    break
                async with self._turn:
                    await self._write()

    def _hear(self) -> None:
        if self._heard is not None and self._heard.was_changed():
            self._doubt = self._doubt or _Doubt(time.monotonic(), is_exact=True)
            self.request()

    def _stop_listening(self) -> None:
        if self._heard is not None:
            asyncio.get_running_loop().remove_reader(self._heard.fileno())
            self._heard = None

    async def _take(self) -> tuple[Change, set[Prefix], int]:
        """The next change, its doubtful addresses, and the number of those who wait for it."""
        if self._prepare is not None:
            await self._prepare()
        self._wanted.clear()
        change = self._enforcement.take_change()
        return change, self._enforcement.take_doubtful(), len(self._waiters)

    def _settle(self, doubtful: Collection[Prefix], waiting: int) -> None:
        self._on_written(doubtful)
        for waiter in self._waiters[:waiting]:
            if not waiter.done():
                waiter.set_result(None)
        del self._waiters[:waiting]

    async def _write(self) -> None:
        change, doubtful, waiting = await self._take()
        if change:
            started = time.monotonic()
            try:
                await self._table.run(lambda table: table.carry_out(change))
            except OSError as error:
                log.warning("the kernel refused a change: %s", error)
                await self._repair_until_it_works()
                # The repair has settled all of them.
                waiting = 0
            self._describe()
            self.transactions.add(time.monotonic() - started)
        self._settle(doubtful, waiting)

    async def _repair_until_it_works(self) -> list[str]:
        while True:
            change, doubtful, waiting = await self._take()
            self._hear()
            # What another program changes from now on needs a further repair.
            doubt, self._doubt = self._doubt, None
            desired, protected = self._enforcement.table(), self._enforcement.protected
            try:
                await self._listen()
                # A packet can pass between two tables, so one error does not replace a good one.
                is_suspect = bool(self._work.failure or (doubt and doubt.is_exact))
                work = partial(self._repair, change, desired, protected, is_suspect=is_suspect)
                differences = await self._table.run(work)
            except Exception as error:  # noqa: BLE001 - npc is not ready, and says why
                self._doubt = doubt or self._doubt
                await self._fail(error, protected)
                continue
            self._describe()
            if differences or doubt or self.failure:
                # Forbidden connections could begin before, also while the service was down.
                doubtful |= self._enforcement.local
            self._report(differences, doubt or self._doubt, is_protecting=bool(protected))
            self.failure, self._is_first = "", False
            self._work.succeeded()
            self._settle(doubtful, waiting)
            return differences

    async def _listen(self) -> None:
        if self._heard is None:
            self._heard = await self._table.run(lambda table: table)
            keep_reading(self._heard.fileno(), self._hear)

    async def _fail(self, error: Exception, protected: Protected) -> None:
        self.failure = str(error) if isinstance(error, OSError) else repr(error)
        self._work.failed(self.failure)
        if protected and self._doubt and self._doubt.is_exact:
            # The status has the first refusal, and the router tries this, too.
            with suppress(OSError):
                await self._table.run(lambda table: table.fall_back(protected))
        await asyncio.sleep(RETRY_S)

    def _repair(
        self,
        change: Change,
        desired: Table,
        protected: Protected,
        table: TableInKernel,
        *,
        is_suspect: bool,
    ) -> list[str]:
        """Work for the thread. Returns the names of the differences."""
        differences = [_WHOLE]
        if not self._is_lost(table):
            try:
                # Before the first success, the kernel lacks what the change builds on.
                differences = _correct(table, Change() if self.failure else change, desired)
            except (OSError, LookupError, ValueError) as error:
                if not is_suspect:
                    raise
                log.info("the table cannot be corrected, so it is replaced: %r", error)
        if differences == [_WHOLE]:
            table.replace(desired, protected)
        if differences == [_WHOLE] or not self._identity:
            # It may be lost again by now.
            self._identity = table.identity() or self._identity
        self.counters = table.counters()
        return differences

    def _is_lost(self, table: TableInKernel) -> bool:
        return bool(self._identity) and table.identity() != self._identity

    def _describe(self) -> None:
        if self._heard is not None:
            self._file.put(self._identity, self._heard.port, self._enforcement.protected)

    def _report(self, differences: list[str], doubt: _Doubt | None, *, is_protecting: bool) -> None:
        # At the start, other differences come from policies that changed while npc was down.
        if not differences or (self._is_first and differences != [_WHOLE]):
            return
        self.repairs += 1
        log.warning("repaired: %s", "; ".join(differences[:5]))
        if doubt and is_protecting and not all(each.startswith(_SURPLUS) for each in differences):
            self.on_gap(time.monotonic() - doubt.since_s, doubt.is_exact)

    def _next_look(self) -> float:
        spread = 0.75 + self._rng.random() / 2
        return asyncio.get_running_loop().time() + self._interval_s * spread


def _correct(table: TableInKernel, change: Change, desired: Table) -> list[str]:
    """Changes only what differs, so counters and hooks stay."""
    table.carry_out(change)
    differences = [] if table.base_is_right() else ["the fixed part of the table"]
    if differences:
        table.ensure()
    repair = diff(table.read(desired), desired)
    table.carry_out(repair)
    return differences + _names(repair)


def _names(change: Change) -> list[str]:
    """The names of the objects that a change concerns."""
    fields = {
        "missing": (change.new_counters, change.new_sets, change.new_chains),
        "different": (change.other_rules, change.other_blocks),
        "elements missing in": (change.new_elements,),
        "elements too many in": (change.old_elements,),
        _SURPLUS: (change.old_counters, change.old_sets, change.old_chains),
    }
    names = [
        f"{words} {n}"
        for words, parts in fields.items()
        for each in parts
        for n in each
        # The router may add the fallback just after a repair.
        if not n.startswith(FALLBACK)
    ]
    return [*names, "different rules for DNS answers"] if change.new_reading else names
