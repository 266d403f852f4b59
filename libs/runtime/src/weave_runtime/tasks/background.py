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
        # What the caller of each task waits for. It is cancelled at the same moment as the caller.
        self._waits: dict[asyncio.Task[Any] | None, asyncio.Future[None]] = {}

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts work that has no caller."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def complete(self, work: Coroutine[Any, Any, T]) -> T:
        """Waits for the result. If the caller is cancelled, the work goes on to its end."""
        task = self.start(work)
        wait = self._waits[task] = task.get_loop().create_future()
        task.add_done_callback(self._wake_caller)
        try:
            # Not `shield`: from Python 3.14 on, it logs each failure after a cancel as an error.
            await wait
        except asyncio.CancelledError:
            task.add_done_callback(_log_failure)
            raise
        return task.result()

    def is_abandoned(self) -> bool:
        """Whether the caller of the current task has left."""
        return not self.current_caller()()

    def current_caller(self) -> Callable[[], bool]:
        """A function that any thread may call: whether the caller of the current task still
        waits."""
        wait = self._waits.get(asyncio.current_task())
        return lambda: wait is None or not wait.cancelled()

    async def finish(self) -> None:
        """Waits for all work in progress."""
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _wake_caller(self, task: asyncio.Task[Any]) -> None:
        wait = self._waits.pop(task)
        if not wait.cancelled():
            wait.set_result(None)


def _log_failure(work: asyncio.Task[Any]) -> None:
    error = None if work.cancelled() else work.exception()
    if isinstance(error, DomainError):
        log.info("request failed after its caller left: %s", error)
    elif error is not None:
        log.error("request failed after its caller left", exc_info=error)
