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
from typing import TypeVar

from weave_model.prefix import Prefix
from weave_netlink.policy_table import FALLBACK, TABLE
from weave_nftables.keeper import Keeper
from weave_nftables.monitor import Monitor
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.local_pods import Protected
from weave_npc.core.enforcement.table import Change, Table, diff
from weave_npc.core.names.lookups import Allowed
from weave_npc.table.culprits import Culprits
from weave_npc.table.fallback_file import FallbackFile
from weave_npc.table.table_thread import TableInKernel, TableThread
from weave_runtime.tasks.backoff import Backoff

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


class Writer:
    """Belongs to one event loop. The calls to the kernel run in a separate thread.

    During a transaction, further events are collected for the next one. `keeper` decides when the
    whole table is compared.
    """

    def __init__(
        self,
        enforcement: Enforcement,
        monitor: Monitor,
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
        self._table = TableThread(open_table)
        self._culprits = Culprits(enforcement, self._table, interval_s)
        self._wanted = asyncio.Event()
        self._waiters: list[asyncio.Future[None]] = []
        # A change is settled only after all that were taken before it.
        self._turn = asyncio.Lock()
        self._on_written = on_written
        # For `on_written`, after the next transaction that the kernel takes.
        self._affected: set[Prefix] = set()
        self.failure = "the policies are not in the kernel yet"
        # Packets by counter of the table, as of the last comparison.
        self.counters: dict[str, int] = {}
        self.transactions = Transactions()
        # Gets the seconds in which pods were without their policies, and whether they are exact.
        self.on_gap: Callable[[float, bool], None] = lambda *_: None
        # That of our own transactions. None: the table is not open yet.
        self._port: int | None = None
        self._is_first = True
        # The kernel has refused the last change.
        self._is_behind = False
        self._file = file
        # 0: no table is known to be ours.
        self._identity, age_s = file.former()
        # When the former process last knew its table to be right. None after the first comparison.
        self._unwatched_since = time.monotonic() - age_s if self._identity else None
        self.keeper = Keeper(
            monitor,
            [f"inet {TABLE}"],
            self._restore,
            own_ports=lambda: () if self._port is None else (self._port,),
            interval_s=lambda: interval_s * rng.uniform(0.75, 1.25),
            backoff=Backoff(RETRY_S, RETRY_S),
            purpose="write the network policies",
        )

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
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.keeper.run())
            tasks.create_task(self._file.keep(self._is_in_sync))
            while True:
                await self._wanted.wait()
                if not await self._write():
                    await self.keeper.check()

    async def close(self, *, remove_table: bool = False) -> None:
        """Ends the thread. The table stays and remains in force, unless `remove_table` is set."""
        if remove_table:
            self._file.remove()
            await self._table.run(lambda table: table.remove())
        await self._table.close()

    def _is_in_sync(self) -> bool:
        """False: the keeper is about to compare the table."""
        return not self.failure and self.keeper.changed_at is None

    async def _take(self) -> tuple[Change, int]:
        """The next change, and the number of those who wait for it."""
        if self._prepare is not None:
            await self._prepare()
        self._wanted.clear()
        change = self._enforcement.take_change()
        self._affected |= self._enforcement.take_doubtful()
        return change, len(self._waiters)

    def _settle(self, waiting: int) -> None:
        affected, self._affected = self._affected, set()
        self._on_written(affected)
        for waiter in self._waiters[:waiting]:
            if not waiter.done():
                waiter.set_result(None)
        del self._waiters[:waiting]

    async def _write(self) -> bool:
        """Writes the next change. False: the kernel has refused it."""
        async with self._turn:
            if not self._is_in_sync():
                # The comparison takes this change, too.
                self._wanted.clear()
                return True
            change, waiting = await self._take()
            if change:
                started = time.monotonic()
                try:
                    await self._table.run(lambda table: table.carry_out(change))
                except OSError as error:
                    log.warning("the kernel refused a change: %s", error)
                    self._is_behind = True
                    return False
                finally:
                    self.transactions.add(time.monotonic() - started)
                self._describe()
            self._settle(waiting)
            return True

    async def _restore(self, changed_at: float | None) -> list[str]:
        """Writes the next change, compares the whole table, and repairs it."""
        async with self._turn:
            try:
                self._culprits.pardon()
                try:
                    differences, waiting = await self._compare(changed_at)
                except OSError as error:
                    if not await self._culprits.refuse(error):
                        raise
                    self._is_behind = True
                    differences, waiting = await self._compare(changed_at)
            except Exception as error:
                # Any error may leave pods without their policies. The keeper reports it.
                await self._fail(error, is_changed=bool(changed_at or self.keeper.changed_at))
                raise
            self._describe()
            if differences or changed_at or self.failure:
                # Forbidden connections could begin before, also while the service was down.
                self._affected |= self._enforcement.local
            # At the start, other differences come from policies that changed while npc was down.
            repaired = [] if self._is_first and differences != [_WHOLE] else differences
            protected = self._enforcement.protected
            if protected and not all(each.startswith(_SURPLUS) for each in repaired):
                self._report_gap(changed_at or self.keeper.changed_at)
            self.failure, self._is_first, self._unwatched_since = "", False, None
            self._is_behind = False
            self._settle(waiting)
            return repaired

    async def _compare(self, changed_at: float | None) -> tuple[list[str], int]:
        """Returns the differences, and the number of those who wait for this change."""
        change, waiting = await self._take()
        # After a refusal and before the first success, the kernel lacks what the change builds on.
        change = Change() if self._is_behind or self.failure else change
        desired, protected = self._enforcement.table(), self._enforcement.protected
        # A packet can pass between two tables, so one error does not replace a good one.
        may_replace = bool(self.keeper.failure or changed_at)
        work = partial(self._repair, change, desired, protected, may_replace=may_replace)
        return await self._table.run(work), waiting

    async def _fail(self, error: Exception, *, is_changed: bool) -> None:
        self.failure = str(error) if isinstance(error, OSError) else repr(error)
        if is_changed and (protected := self._enforcement.protected):
            # The status has the first refusal, and the router tries this, too.
            with suppress(OSError):
                await self._table.run(lambda table: table.fall_back(protected))

    def _repair(
        self,
        change: Change,
        desired: Table,
        protected: Protected,
        table: TableInKernel,
        *,
        may_replace: bool,
    ) -> list[str]:
        """Work for the thread. Returns the names of the differences."""
        self._port = table.port
        differences = [_WHOLE]
        if not self._is_lost(table):
            try:
                differences = _correct(table, change, desired)
            except (OSError, LookupError, ValueError) as error:
                if not may_replace:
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
        if self._port is not None:
            self._file.put(self._identity, self._port, self._enforcement.protected)

    def _report_gap(self, changed_at: float | None) -> None:
        if since := self._unwatched_since or changed_at:
            self.on_gap(time.monotonic() - since, self._unwatched_since is None)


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
