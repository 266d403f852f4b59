"""Keeps pods from filling the table of tracked connections.

When the table is full, the whole node cannot open new connections. Rules could count the
connections of each pod. But the kernel would look at all of them again and again, at the cost of a
busy pod. So the router reads the table only when it is nearly full.
"""

from __future__ import annotations

import asyncio
import logging
from concurrent.futures import ThreadPoolExecutor

from weave_router.core.rules import shares
from weave_router.errors import KernelRefused
from weave_router.kernel.api import Kernel
from weave_router.problems import Problems
from weave_runtime.pulse import pulse

# Two pods fill a quarter of a table of usual size in about 5 s.
_CHECK_S = 1.0
# At a time: each connection takes some memory while the kernel lists it.
_MOST = 20_000

log = logging.getLogger(__name__)


class Crowding:
    """Ends connections of pods that have too many. Belongs to one event loop."""

    def __init__(self, kernel: Kernel) -> None:
        self.ended = 0
        self._kernel = kernel
        # Its own thread, so that no attach waits until a full table is read.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="crowding")
        self._is_crowded = False

    async def run(self, problems: Problems) -> None:
        """Checks the table every second forever."""
        check = problems.self_check("check the load of connection tracking")
        while True:
            await pulse(_CHECK_S)
            with check.attempt():
                await self.check()

    async def check(self) -> None:
        """Checks the table once."""
        used, capacity = self._kernel.tracking.load()
        if used < shares.FULL * capacity:
            self._is_crowded = False
            return
        loop = asyncio.get_running_loop()
        try:
            await loop.run_in_executor(self._thread, self._relieve, used, capacity)
        except KernelRefused as error:
            log.warning("connection tracking stays nearly full", extra={"reason": str(error)})

    def close(self) -> None:
        """Waits for the work in progress."""
        self._thread.shutdown()

    def _relieve(self, used: int, capacity: int) -> None:
        excess = shares.excess(self._kernel.tracking.begun(), used, capacity)
        self._kernel.hold_back(excess)
        ended = self._kernel.tracking.remove_excess(excess, _MOST) if excess else 0
        self.ended += ended
        if not self._is_crowded:
            most = sorted(excess, key=lambda address: -excess[address])[:3]
            log.warning(
                "connection tracking is nearly full: %d of %d. Ending connections of the pods with "
                "the most",
                used,
                capacity,
                extra={"addresses": ", ".join(map(str, most)) or "none has too many"},
            )
        self._is_crowded = True
