"""Locks by name. A lock exists only while a task holds it or waits for it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from weave_runtime.tasks.in_use import ValuesInUse


class NamedLocks:
    """One lock per name, and an epoch that changes when work under it has ended.

    So a caller can find out whether other work took place between two moments. Belongs to one event
    loop.
    """

    def __init__(self) -> None:
        self._locks = ValuesInUse[str, asyncio.Lock](lambda _: asyncio.Lock())
        # Grows by one with each piece of work under any lock. The epoch of a name is
        # the last of these numbers.
        self._clock = 0
        self._epochs: dict[str, int] = {}

    @contextlib.asynccontextmanager
    async def holding(self, name: str) -> AsyncIterator[None]:
        """Waits for the lock and holds it. Its epoch changes at the end."""
        with self._locks.use(name) as lock:
            async with lock:
                try:
                    yield
                finally:
                    self.touch(name)

    def touch(self, name: str) -> None:
        """Records that work under another name changed what this name stands for."""
        self._clock += 1
        self._epochs[name] = self._clock

    @property
    def now(self) -> int:
        """The current moment, for comparison with epochs."""
        return self._clock

    def has_changed(self, name: str, since: int) -> bool:
        """Whether work under this name has ended since that moment, or is in progress."""
        return name in self._locks or self._epochs.get(name, 0) > since

    def forget_epochs(self, before: int) -> None:
        """Removes epochs that no caller will ask for any more."""
        self._epochs = {name: epoch for name, epoch in self._epochs.items() if epoch > before}
