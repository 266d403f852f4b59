"""Gives memory that a service no longer needs back to the system (docs/adr/0026)."""

from __future__ import annotations

import ctypes
import gc

from weave_runtime.tasks.pulse import pulse

TRIM_PERIOD_S = 30.0
# malloc.h of the GNU C library.
_M_ARENA_MAX = -8


def share_one_heap() -> None:
    """Threads that start after this call get no heap of their own."""
    _call("mallopt", _M_ARENA_MAX, 1)


def settle() -> None:
    """Gives free memory back to the system, and lets the garbage collector skip what is there.

    Otherwise the collector would stop the service again and again to look at all these objects.
    """
    gc.collect()
    gc.freeze()
    _call("malloc_trim", 0)


async def keep_trimmed(period_s: float = TRIM_PERIOD_S) -> None:
    """Gives free memory back in each period, until it is cancelled.

    The C library keeps free pages that lie between used ones, for example after a large ruleset.
    """
    while True:
        await pulse(period_s)
        _call("malloc_trim", 0)


def _call(name: str, *arguments: int) -> None:
    # Only the GNU C library has these functions.
    if function := getattr(ctypes.pythonapi, name, None):
        function(*arguments)
