"""Finds errors of tasks and futures that nobody has retrieved. A service logs each as a defect."""

from __future__ import annotations

import asyncio
import contextlib
import gc
from collections.abc import Iterator


@contextlib.contextmanager
def lost_errors() -> Iterator[list[str]]:
    """The list is complete after the block, for all tasks that nothing refers to any more."""
    loop, lost = asyncio.get_running_loop(), list[str]()
    before = loop.get_exception_handler()
    loop.set_exception_handler(lambda _, found: lost.append(repr(found.get("exception"))))
    try:
        yield lost
        gc.collect()
    finally:
        loop.set_exception_handler(before)
