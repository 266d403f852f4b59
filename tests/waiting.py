"""Waits for a condition."""

from __future__ import annotations

import os
import time
from collections.abc import Callable


def wait_until(
    holds: Callable[[], bool], limit_s: float = 60.0, *, state: Callable[[], object] = str
) -> None:
    """Fails if the condition does not become true in time. The error then shows `state`."""
    end = time.monotonic() + limit_s
    used = _cpu_of_commands()
    while not holds():
        assert time.monotonic() < end, f"not within {limit_s:g} s: {state()}"
        # A condition that runs `weave` would otherwise take a whole core from the other tests.
        time.sleep(min(0.05 + 3 * (_cpu_of_commands() - used), 1.0))
        used = _cpu_of_commands()


def _cpu_of_commands():
    times = os.times()
    return times.children_user + times.children_system
