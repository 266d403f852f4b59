"""The wall clock of the machine. An operator or NTP may set it, for example soon after a boot."""

from __future__ import annotations

import time
from collections.abc import Callable


def _uptime() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class WallClock:
    """Tells the time, and how far the clock was set. `uptime` counts from the boot and is never
    set."""

    def __init__(
        self, clock: Callable[[], float] = time.time, uptime: Callable[[], float] = _uptime
    ) -> None:
        self._clock = clock
        self._uptime = uptime
        self._booted_at = clock() - uptime()

    def read(self) -> tuple[float, float]:
        """The current time, and how far the clock was set forward since the last call."""
        now = self._clock()
        before, self._booted_at = self._booted_at, now - self._uptime()
        return now, self._booted_at - before

    def left_s(self, until: float) -> float:
        """How long it takes until this time, by the clock as of the last `read`."""
        return max(0.0, until - self._booted_at - self._uptime())
