"""Logs each change of readiness once."""

from __future__ import annotations

import logging
from collections.abc import Callable

# A start that takes longer causes a warning.
START_S = 30.0

log = logging.getLogger(__name__)


class ReadinessLog:
    """Begins with the start of the process."""

    def __init__(self, clock: Callable[[], float]) -> None:
        # The reasons of the last log line. None: there was none yet.
        self._logged: list[str] | None = None
        self._clock = clock
        self._begin = clock()
        self._was_ready = False
        # The last line came during the start, so it was not a warning.
        self._was_start = False
        self._shortage = ""

    @property
    def says_ready(self) -> bool:
        """Whether the last line says that an ADD succeeds."""
        return self._logged == []

    def tell(self, reasons: list[str]) -> bool:
        """Logs the reasons why an ADD would fail, if they have changed. Returns whether an ADD has
        become possible."""
        # At each start the other services need a moment. This is not a warning.
        is_start = not self._was_ready and self._clock() - self._begin < START_S
        is_overdue = self._was_start and not is_start
        if reasons == self._logged and not (reasons and is_overdue):
            return False
        self._logged, self._was_start = reasons, is_start
        if reasons:
            level = logging.INFO if is_start else logging.WARNING
            log.log(level, "not ready: %s", "; ".join(reasons))
            return False
        self._was_ready = True
        log.info("ready: ADD succeeds from now on")
        return True

    def tell_shortage(self, shortage: str, *, is_ready: bool) -> None:
        """Logs the reason why pods get no address although all services work, if it has changed."""
        if shortage == self._shortage:
            return
        if shortage:
            log.warning("new pods get no address: %s", shortage)
        elif is_ready:
            log.info("new pods get addresses again")
        self._shortage = shortage
