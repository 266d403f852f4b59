"""Whether this host can attach containers, and how long their starts wait for that.

dockerd starts the containers of one network one after the other, and answers no client until it has
tried them all. So they share one time limit. What fails after it is started again later.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable

from weave_model.errors import NotReady
from weave_runtime.lifecycle import systemd

# Begins each error that may pass by itself. dockerd keeps the text of a failed start.
PASSING = "weave-net is not ready"
# Enough for the start of a service.
_PATIENCE_S = 20.0
# After that a start still waits briefly, unless it is one of many.
_BRIEF_S, _BURST_S = 3.0, 10.0
_PAUSE_S = 0.25
# An engine may note a failure, or begin its starts, a little after the last sign of trouble.
_AFTERMATH_S = 30.0


class Readiness:
    """`ask` gives the reason why an attach would fail, or an empty text."""

    def __init__(
        self, ask: Callable[[], Awaitable[str]], now: Callable[[], float] = time.monotonic
    ) -> None:
        self.reason = "starting"
        self._ask = ask
        self._now = now
        self._since = self._troubled = self._now()
        self._refused = -math.inf

    @property
    def is_overdue(self) -> bool:
        """Whether the host has not been ready for longer than anything should wait."""
        return bool(self.reason) and self._now() >= self._since + _PATIENCE_S

    @property
    def has_recovered(self) -> bool:
        """Whether the host is ready, and a start may have failed a short time ago."""
        return not self.reason and self._now() < self._troubled + _AFTERMATH_S

    async def wait(self) -> None:
        """Returns when the host can attach. Raises NotReady."""
        began = self._now()
        earliest = began + _BRIEF_S * (began > self._refused + _BURST_S)
        while await self._look():
            if self.is_overdue and self._now() >= earliest:
                self._refused = self._now()
                raise NotReady(self.passing(self.reason))
            await asyncio.sleep(_PAUSE_S)

    def passing(self, cause: str) -> str:
        """Notes a failure that may pass by itself, and returns its text."""
        self._troubled = self._now()
        return f"{PASSING}: {cause}; see `weave status`"

    async def follow(self) -> None:
        """Keeps `reason` current, and lets systemd start the engines. Never returns."""
        told, is_started = None, False
        while True:
            reason = await self._look()
            is_started = is_started or not reason or self.is_overdue
            if told != (told := (reason, is_started)):
                status = f"cannot attach containers: {reason}" if reason else "attaches containers"
                systemd.notify(is_ready=is_started, status=status)
            await asyncio.sleep(2 if is_started else _PAUSE_S)

    async def _look(self) -> str:
        reason = await self._ask()
        if reason and not self.reason:
            self._since = self._now()
        if reason or self.reason:
            self._troubled = self._now()
        self.reason = reason
        return reason
