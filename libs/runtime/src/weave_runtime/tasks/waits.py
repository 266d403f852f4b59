"""Waits for an event that may not come."""

from __future__ import annotations

import asyncio


async def is_set_within(event: asyncio.Event, limit_s: float | None) -> bool:
    """Waits until an event is set, at most for `limit_s`. None: no limit. Returns whether it is
    set."""
    if event.is_set():
        return True
    try:
        async with asyncio.timeout(limit_s):
            return await event.wait()
    except TimeoutError:
        return False
