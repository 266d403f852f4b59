"""Lets periodic tasks run at the same moments, so that the process wakes up less often."""

from __future__ import annotations

import asyncio


async def pulse(period_s: float) -> None:
    """Sleeps until the next multiple of `period_s` on the loop's clock. 0: yields once."""
    await asyncio.sleep(until_pulse_s(period_s))


def until_pulse_s(period_s: float) -> float:
    """How long `pulse` would sleep."""
    return period_s - asyncio.get_running_loop().time() % period_s if period_s else 0
