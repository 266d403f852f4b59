"""Work in threads, which cannot be cancelled."""

from __future__ import annotations

import asyncio
import threading

import pytest

from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.testing.waiting import PATIENCE_S


@pytest.mark.parametrize("has_failed", [False, True])
async def test_lock_of_a_cancelled_caller_holds_until_its_thread_ends(has_failed: bool) -> None:
    lock, begun, may_end = asyncio.Lock(), threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        may_end.wait(PATIENCE_S)
        if has_failed:
            raise OSError

    async def call() -> None:
        async with lock:
            await in_thread(work)

    caller = asyncio.create_task(call())
    await asyncio.to_thread(begun.wait, PATIENCE_S)
    for _ in range(2):
        caller.cancel()
        # In this time a caller that does not wait would end.
        await asyncio.wait({caller}, timeout=0.05)
    was_locked = lock.locked()
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await caller

    assert was_locked
