"""Keeps a service running when one of its periodic checks fails."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from weave_model.errors import DomainError

log = logging.getLogger(__name__)


class SelfCheck:
    """`purpose` completes "cannot ...". `failure` is that sentence until an attempt succeeds.

    `tell` gets each change of `failure`. Without it, the changes are logged.
    """

    def __init__(self, purpose: str, tell: Callable[[str], None] | None = None) -> None:
        self.failure = ""
        self._purpose = purpose
        self._tell = tell or self._log

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """One run of the check. An error ends only the block."""
        failure = ""
        try:
            yield
        except Exception as error:
            failure = f"cannot {self._purpose}: {str(error) or type(error).__name__}"
            if not self.failure and not isinstance(error, DomainError | OSError):
                log.warning("a self-check failed", exc_info=error)
        if failure != self.failure:
            self.failure = failure
            self._tell(failure)

    def _log(self, failure: str) -> None:
        if failure:
            log.warning("%s", failure)
        else:
            log.info("can %s again", self._purpose)
