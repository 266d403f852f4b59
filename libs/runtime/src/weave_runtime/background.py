"""Work that continues although its caller was cancelled."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from weave_model.errors import DomainError

T = TypeVar("T")

log = logging.getLogger(__name__)


class BackgroundWork:
    """Tasks of one service. Belongs to one event loop."""

    def __init__(self) -> None:
        # asyncio itself keeps only weak references to tasks.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._abandoned: set[asyncio.Task[Any]] = set()

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts work that has no caller."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def complete(self, work: Coroutine[Any, Any, T]) -> T:
        """Waits for the result. If the caller is cancelled, the work goes on to its end."""
        task = self.start(work)
        try:
            # Not `shield`: from Python 3.14 on, it logs each failure after a cancel as an error.
            await asyncio.wait([task])
        except asyncio.CancelledError:
            self._abandoned.add(task)
            task.add_done_callback(self._abandoned.discard)
            task.add_done_callback(_log_failure)
            raise
        return task.result()

    def is_abandoned(self) -> bool:
        """Whether the caller of the current task has left."""
        return asyncio.current_task() in self._abandoned

    def current_caller(self) -> Callable[[], bool]:
        """A function that any thread may call: whether the caller of the current task still
        waits."""
        task = asyncio.current_task()
        return lambda: task not in self._abandoned

    async def finish(self) -> None:
        """Waits for all work in progress."""
        if self._tasks:
            await asyncio.wait(self._tasks)


def _log_failure(work: asyncio.Task[Any]) -> None:
    error = None if work.cancelled() else work.exception()
    if isinstance(error, DomainError):
        log.info("request failed after its caller left: %s", error)
    elif error is not None:
        log.error("request failed after its caller left", exc_info=error)
