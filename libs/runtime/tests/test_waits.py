"""Waiting for an event with a limit."""

from __future__ import annotations

import asyncio

from weave_runtime.tasks.waits import is_set_within
from weave_runtime.testing.waiting import in_virtual_time


@in_virtual_time
async def test_wait_ends_with_the_event() -> None:
    event, loop = asyncio.Event(), asyncio.get_running_loop()
    began = loop.time()
    loop.call_later(3, event.set)

    assert await is_set_within(event, 10)
    assert loop.time() - began == 3


@in_virtual_time
async def test_wait_ends_at_its_limit_when_the_event_does_not_come() -> None:
    loop = asyncio.get_running_loop()
    began = loop.time()

    assert not await is_set_within(asyncio.Event(), 10)
    assert loop.time() - began == 10


@in_virtual_time
async def test_wait_without_time_sees_an_event_that_is_set() -> None:
    event = asyncio.Event()
    event.set()

    assert await is_set_within(event, 0)
