"""A clock for tests of timers next to real sockets, threads and gRPC.

Only idle time counts: the clock stands still while the event loop or another thread of the process
works. So a deadline never passes because the machine is busy.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The process is idle for this time before the clock jumps. The kernel delivers packets in it.
_CALM_S = 0.005
# Without a jump the clock moves in steps of at most this length.
_STEP_S = 0.02
_TASKS = Path("/proc/self/task")
_ASLEEP = "S"
_STATE = re.compile(r"^State:\s+(\S)", re.MULTILINE)
_SWITCHES = re.compile(r"^\w+_ctxt_switches:\s+(\d+)", re.MULTILINE)


class IdleClock:
    """Replaces the clock of an event loop. An idle second lasts about a real second, but a test can
    let time pass at once."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._now = loop.time()
        # Until then time passes at once.
        self._hurry_until = self._now
        self._settled: list[asyncio.Future[None]] = []
        # The loop asks its selector for events when it has nothing to do. asyncio offers no other
        # place to learn of that.
        selector: Any = loop._selector  # type: ignore[attr-defined]  # noqa: SLF001
        self._select: Callable[[float], list[Any]] = selector.select
        selector.select = self._wait
        loop.time = lambda: self._now  # type: ignore[method-assign]

    async def advance(self, seconds: float) -> None:
        """Lets time pass. When this returns, the work of all timers until then is done."""
        self._hurry_until = max(self._hurry_until, self._now + seconds)
        await asyncio.sleep(seconds)
        await self.settle()

    async def settle(self) -> None:
        """Returns when the process has nothing more to do until time passes."""
        settled = asyncio.get_running_loop().create_future()
        self._settled.append(settled)
        await settled

    async def jump(self, seconds: float) -> None:
        """Lets time pass as if the process had been stopped: all timers are late at once."""
        self._now += seconds
        await self.settle()

    def _wait(self, timeout: float | None = None) -> list[Any]:
        """Replaces the `select` of the loop's selector."""
        ready = self._select(0)
        if ready or timeout == 0:
            return ready
        before = _threads()
        jump_s = self._hurry_until - self._now
        step_s = _CALM_S if jump_s > 0 or self._settled else min(_STEP_S, timeout or _STEP_S)
        ready = self._select(step_s)
        if ready or _works(before, _threads()):
            return ready
        if self._settled:
            settled, self._settled = self._settled, []
            for each in settled:
                if not each.done():
                    each.set_result(None)
        elif timeout is not None:
            self._now += min(timeout, max(step_s, jump_s))
        return ready


def _threads() -> dict[str, list[str]]:
    """The state of each other thread, and how often it has run."""
    found = {}
    for task in _TASKS.iterdir():
        try:
            status = (task / "status").read_text()
        except FileNotFoundError, ProcessLookupError:
            # It has just ended.
            continue
        found[task.name] = _STATE.findall(status) + _SWITCHES.findall(status)
    del found[str(threading.get_native_id())]
    return found


def _works(before: dict[str, list[str]], after: dict[str, list[str]]) -> bool:
    """Has a thread worked between two moments, or does one work now?"""
    return before != after or any(state != _ASLEEP for state, *_ in after.values())
