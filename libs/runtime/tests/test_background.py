"""Work that continues although its caller was cancelled."""

from __future__ import annotations

import asyncio

import pytest

from weave_model.errors import Conflict
from weave_runtime.tasks.background import BackgroundWork


async def abandon(background: BackgroundWork, failure: Exception | None = None) -> list[str]:
    """Cancels the caller while the work waits, and returns what the work did."""
    done: list[str] = []
    started, may_end = asyncio.Event(), asyncio.Event()

    async def work() -> None:
        started.set()
        await may_end.wait()
        done.append("abandoned" if background.is_abandoned() else "awaited")
        if failure:
            raise failure

    caller = asyncio.create_task(background.complete(work()))
    await started.wait()
    caller.cancel()
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert not done
    may_end.set()
    await background.finish()
    return done


async def test_complete_returns_the_result() -> None:
    assert await BackgroundWork().complete(asyncio.sleep(0, "result")) == "result"


async def test_work_continues_when_its_caller_is_cancelled() -> None:
    assert await abandon(BackgroundWork()) == ["abandoned"]


@pytest.mark.parametrize(
    ("failure", "level"), [(Conflict("taken"), "INFO"), (KeyError("defect"), "ERROR")]
)
async def test_failure_is_logged_when_no_caller_learns_of_it(
    caplog: pytest.LogCaptureFixture, failure: Exception, level: str
) -> None:
    caplog.set_level("INFO")

    await abandon(BackgroundWork(), failure)

    assert [record.levelname for record in caplog.records] == [level]
