"""Runs the calls that change the table in a thread, because the kernel blocks them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol, TypeVar

from weave_netlink.wire import Request
from weave_npc.core.enforcement.local_pods import Protected
from weave_npc.core.enforcement.table import Change, Table
from weave_npc.core.names.lookups import Allowed

_T = TypeVar("_T")


class TableInKernel(Protocol):
    """The operations of the table that the writer needs.
    `weave_npc.kernel.table.PolicyTable` implements them."""

    port: int

    def identity(self) -> int: ...
    def ensure(self) -> None: ...
    def replace(self, desired: Table, protected: Protected) -> None: ...
    def fall_back(self, protected: Protected) -> None: ...
    def carry_out(self, change: Change) -> None: ...
    def commit(self, requests: list[Request]) -> None: ...
    def seal(self) -> None: ...
    def read(self, desired: Table) -> Table: ...
    def would_take(self, trial: Table) -> bool: ...
    def chain_names(self) -> frozenset[str]: ...
    def base_is_right(self) -> bool: ...
    def counters(self) -> dict[str, int]: ...
    def lookups(self) -> list[Allowed]: ...
    def take_unread(self) -> list[bytes]: ...
    def remove(self) -> None: ...
    def close(self) -> None: ...


class TableThread:
    """The table, opened at the first call. One call runs at a time."""

    def __init__(self, open_table: Callable[[], TableInKernel]) -> None:
        self._open_table = open_table
        self._table: TableInKernel | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="table")

    async def run(self, work: Callable[[TableInKernel], _T]) -> _T:
        """Returns the result of the work. Raises OSError if the kernel refuses it."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, lambda: work(self._opened()))

    async def close(self) -> None:
        """Ends the thread. The table stays in the kernel."""
        if self._table is not None:
            await self.run(lambda table: table.close())
        self._thread.shutdown()

    def _opened(self) -> TableInKernel:
        if self._table is None:
            self._table = self._open_table()
        return self._table
