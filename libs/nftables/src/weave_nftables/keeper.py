"""The loop that restores a table: at its start, at the kernel's event, and at an interval."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Container, Sequence

from weave_nftables.monitor import Monitor
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Compares the kernel with the desired tables, corrects it, and names what it has repaired. It gets
# the keeper's `changed_at`. If it raises, it is called again with the same time.
Restore = Callable[[float | None], Awaitable[Sequence[str]]]

_LOGGED_REPAIRS = 5

log = logging.getLogger(__name__)


class Keeper:
    """Keeps the tables that one function restores. Belongs to one event loop."""

    def __init__(
        self,
        monitor: Monitor,
        tables: Collection[str],
        restore: Restore,
        *,
        own_ports: Callable[[], Container[int]] = tuple,
        interval_s: Callable[[], float | None] = lambda: None,
        backoff: Backoff | None = None,
        purpose: str = "",
    ) -> None:
        """`tables` are named as for nft, such as "inet weave".

        Changes from `own_ports` cause no comparison. `interval_s` gives the longest time until the
        next one; None: no limit. `purpose` completes "cannot ..." in the status.
        """
        self._monitor = monitor
        self._tables = tables
        self._names = ", ".join(tables)
        self._restore = restore
        self._own_ports = own_ports
        self._interval_s = interval_s
        self._backoff = backoff or Backoff()
        self._work = Retried(purpose or f"restore the nftables table {self._names}")
        self._is_due = asyncio.Event()
        self._lock = asyncio.Lock()
        # The monotonic time of the first foreign change or lost event that awaits its comparison.
        self.changed_at: float | None = None
        # The comparisons that have repaired something.
        self.repairs = 0

    @property
    def failure(self) -> str:
        """Why the last comparison failed. Empty: it has worked."""
        return self._work.failure

    async def run(self) -> None:
        """Keeps the tables until it is cancelled."""
        with self._monitor.watch(self._tables, self._on_change, self._own_ports), self._work:
            while True:
                await self.check()
                await is_set_within(self._is_due, self._interval_s())

    async def check(self) -> Sequence[str]:
        """Compares now, and tries again until that works. Returns what was repaired."""
        async with self._lock:
            repaired = await self._attempt()
            while repaired is None:
                # No event ends this wait, because a failing owner may cause events itself.
                await asyncio.sleep(self._backoff.next_s())
                repaired = await self._attempt()
            self._backoff.reset()
        if repaired:
            self.repairs += 1
            names = "; ".join(repaired[:_LOGGED_REPAIRS])
            log.warning("repaired: %s", names, extra={"table": self._names})
        return repaired

    async def _attempt(self) -> Sequence[str] | None:
        self._monitor.poll()
        # A change from now on needs a further comparison.
        self._is_due.clear()
        changed_at, self.changed_at = self.changed_at, None
        repaired = None
        try:
            with self._work.attempt():
                repaired = await self._restore(changed_at)
        finally:
            # Also if the caller of `check` is cancelled.
            if repaired is None:
                self.changed_at = changed_at or self.changed_at
                self._is_due.set()
        return repaired

    def _on_change(self, _port: int) -> None:
        self.changed_at = self.changed_at or time.monotonic()
        self._is_due.set()
