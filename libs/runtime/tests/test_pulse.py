"""Tasks that wait for the same pulse wake together."""

from __future__ import annotations

import asyncio

import pytest

from weave_runtime.tasks.pulse import pulse
from weave_runtime.testing.waiting import in_virtual_time

PERIOD_S = 2.0


@in_virtual_time
async def test_tasks_that_begin_at_different_times_wake_together() -> None:
    loop = asyncio.get_running_loop()
    woken: list[float] = []

    async def wait(delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        await pulse(PERIOD_S)
        woken.append(loop.time())

    await asyncio.gather(wait(0.1), wait(0.5), wait(1.9), wait(2.5))

    assert woken == pytest.approx([2.0, 2.0, 2.0, 4.0])


@in_virtual_time
async def test_pulse_without_a_period_does_not_wait() -> None:
    await pulse(0)

    assert asyncio.get_running_loop().time() == 0
