"""Writes the log lines of the core.

The back-off of dials limits lines about links. A repeated warning, such as a name collision,
appears once a minute. But a member of the mesh can invent names, and so cause any number of
different lines. So there is also a limit for all of them together.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from weave_gossip.core.effects import LogEvent, LogLevel
from weave_gossip.core.links.gate import TokenBucket
from weave_runtime.observability.logs import once_per

log = logging.getLogger("weave_gossip.mesh")
_repeats = once_per(60)
log.addFilter(lambda record: record.levelno < logging.WARNING or _repeats.filter(record))

# This many lines at once, then one per REFILL_S. A large mesh that starts writes a few hundred.
BURST = 1000
REFILL_S = 0.2

_LEVELS = {
    LogLevel.DEBUG: logging.DEBUG,
    LogLevel.INFO: logging.INFO,
    LogLevel.WARNING: logging.WARNING,
    LogLevel.ERROR: logging.ERROR,
}


class MeshLog:
    """Counts the lines of one mesh."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._bucket = TokenBucket(BURST, REFILL_S, clock())
        self._left_out = 0

    def write(self, event: LogEvent) -> None:
        """Writes a line, or leaves it out if there were too many."""
        now = self._clock()
        if self._bucket.wait_s(now) > 0:
            self._left_out += 1
            return
        self._bucket.take(now)
        if self._left_out:
            log.warning("left out %d log lines: too many at once", self._left_out)
            self._left_out = 0
        log.log(_LEVELS[event.level], "%s", event.message, extra=event.fields)
