"""The supervisor ends its tasks in order. A task that dies stops the service."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from weave_model.errors import Conflict
from weave_runtime.lifecycle.process import Supervisor


async def test_supervisor_ends_its_tasks_when_it_is_closed() -> None:
    supervisor, ended = Supervisor(), asyncio.Event()

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    supervisor.start("work", work())
    await asyncio.sleep(0)

    await supervisor.close()

    assert ended.is_set()
    assert not supervisor.has_failed


@pytest.mark.slow
async def test_task_that_ignores_a_cancellation_is_cancelled_again() -> None:
    supervisor = Supervisor()

    async def work() -> None:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    supervisor.start("work", work())
    await asyncio.sleep(0)

    async with asyncio.timeout(5):
        await supervisor.close()

    assert not supervisor.has_failed


async def test_supervisor_stops_when_a_task_dies(caplog: pytest.LogCaptureFixture) -> None:
    supervisor = Supervisor()

    async def work() -> None:
        raise Conflict("no such thing")

    supervisor.start("work", work())
    async with asyncio.timeout(5):
        await supervisor.stopped()

    assert supervisor.has_failed
    assert caplog.messages == ["background task work failed: no such thing"]
    assert caplog.records[0].exc_info is None
