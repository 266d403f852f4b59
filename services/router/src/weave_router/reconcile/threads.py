"""The threads for calls of the kernel, which block."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")

# Attaches in parallel. The kernel changes links one by one anyway.
_ATTACH_THREADS = 4


class Threads:
    """Threads for calls of the kernel, which block.

    Reconciling has its own thread, so that a long round never delays an attach.
    """

    def __init__(self) -> None:
        self.reconcile = ThreadPoolExecutor(1, thread_name_prefix="reconcile")
        self.attach = ThreadPoolExecutor(_ATTACH_THREADS, thread_name_prefix="attach")

    def close(self) -> None:
        """Waits for the calls in progress."""
        self.attach.shutdown()
        self.reconcile.shutdown()


async def run_in(executor: Executor, work: Callable[[], T]) -> T:
    """Runs blocking work in a thread, and returns its result."""
    return await asyncio.get_running_loop().run_in_executor(executor, work)
