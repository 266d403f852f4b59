"""Counts the packets that the rules dropped, for metrics."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from concurrent.futures import Executor, Future

from weave_router.core.errors import KernelRefused
from weave_router.features.limits.core import rules as limits
from weave_router.kernel.api import Kernel

log = logging.getLogger(__name__)


class Drops:
    """Reads the kernel's counters in a thread, because a scrape must not wait for it."""

    def __init__(self, kernel: Kernel, executor: Executor) -> None:
        self._kernel = kernel
        self._executor = executor
        self._known: Mapping[str, int] = dict.fromkeys(limits.COUNTERS, 0)
        self._reading: Future[None] | None = None

    def latest(self) -> Mapping[str, int]:
        """Packets by reason, as read after the previous call."""
        if self._reading is None or self._reading.done():
            self._reading = self._executor.submit(self._read)
        return self._known

    def _read(self) -> None:
        try:
            self._known = {**self._known, **self._kernel.dropped()}
        except KernelRefused as error:
            log.debug("could not read counters", extra={"reason": str(error)})
