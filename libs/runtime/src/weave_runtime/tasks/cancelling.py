"""Cancels tasks reliably, and waits for work that cannot be cancelled."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

T = TypeVar("T")

CANCEL_AGAIN_S = 3.0


async def cancel_until_done(*tasks: asyncio.Task[Any]) -> None:
    """Cancels the tasks and waits for them.

    It repeats the cancellation. A task can lose one that comes at the moment when its wait ends.
    """
    while left := {task for task in tasks if not task.done()}:
        for task in left:
            task.cancel()
        await asyncio.wait(left, timeout=CANCEL_AGAIN_S)


async def uninterrupted(work: Awaitable[T]) -> T:
    """Waits for work that must not stop halfway, and returns its result.

    If the caller is cancelled, it still waits for the end, so that its locks hold until then. The
    cancellation follows, and the cause names an error of the work.
    """
    task = asyncio.ensure_future(work)
    cancellation: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation is not None:
        raise cancellation from task.exception()
    return task.result()


async def in_thread(work: Callable[[], T]) -> T:
    """Runs blocking work in a thread, and returns its result. No thread can be cancelled, so this
    waits like `uninterrupted`."""
    return await uninterrupted(asyncio.to_thread(work))


async def in_thread_until_cancelled(work: Callable[[Callable[[], bool]], T]) -> T:
    """Like `in_thread`. The work gets a function that says whether it may give up."""
    is_cancelled = threading.Event()
    task = asyncio.ensure_future(asyncio.to_thread(work, is_cancelled.is_set))
    try:
        await asyncio.wait({task})
    finally:
        is_cancelled.set()
        result = await uninterrupted(task)
    return result
