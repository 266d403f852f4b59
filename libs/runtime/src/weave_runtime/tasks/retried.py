"""Work that a service tries again after a failure: a write, a repair, or a periodic check.

The loop reports each outcome to a `Retried`. Work that keeps failing is then in `failures()`, which
the status and the metrics of each service read. Like the log, that list belongs to the process, so
that a loop in a library needs no wiring.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Self

from weave_model.errors import DomainError
from weave_runtime.tasks.backoff import LONGEST_RETRY_S

# Longer than the restart of a service. Within five seconds the status must name a fault.
PATIENCE_S = 2.0
# Work that lapses may never be tried again, so only time ends its problem.
LAPSE_S = 600.0
# Some work exists once for each pod or peer.
_MAX_FAILURES = 20
_MAX_LETTERS = 500

log = logging.getLogger(__name__)
# Work that has failed twice in a row, with the time of its first failure.
_failing: dict[Retried, float] = {}


class Retried:
    """`purpose` completes "cannot ...". `failure` is that sentence until a try succeeds.

    Each change of `failure` is logged. An owner that reports it by itself gives `tell`, which gets
    the changes instead of the log and of `failures()`.

    Work that can end without a success uses `with Retried(...) as work`, or calls `give_up`.
    Work that is only tried when there is something new to send `lapses`.
    """

    def __init__(
        self, purpose: str, tell: Callable[[str], None] | None = None, *, lapses: bool = False
    ) -> None:
        self.failure = ""
        self._purpose = purpose
        self._tell = tell
        self._lapses = lapses
        self._since = self._last = 0.0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.give_up()

    @property
    def retry_s(self) -> float | None:
        """The timeout for a loop that waits for news. None: the last try has worked."""
        return LONGEST_RETRY_S if self.failure else None

    @property
    def has_lapsed(self) -> bool:
        """Whether its last failure is too old to say something about the present."""
        return self._lapses and time.monotonic() - self._last >= LAPSE_S

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """One try. An error ends only the block."""
        try:
            yield
        except Exception as error:
            if not self.failure and not isinstance(error, DomainError | OSError):
                log.warning("unexpected error", exc_info=error)
            self.failed(error)
        else:
            self.succeeded()

    def failed(self, reason: Exception | str, *, is_lasting: bool = False) -> None:
        """Notes a failed try. `is_lasting`: one is enough, because the next comes late or never."""
        before, self._last = self.failure, time.monotonic()
        self.failure = f"cannot {self._purpose}: {str(reason) or type(reason).__name__}"
        if not before:
            self._since = self._last
        if (before or is_lasting) and not self._tell:
            _failing[self] = self._since
        if self.failure != before:
            (self._tell or log.warning)(self.failure)

    def succeeded(self) -> None:
        """Notes a try that has worked."""
        if self.failure and not self._tell:
            log.info("can %s again", self._purpose)
        self.give_up()

    def note(self, reason: str, *, is_lasting: bool = False) -> None:
        """Notes a try that has failed for this reason. Empty: it has worked."""
        if reason:
            self.failed(reason, is_lasting=is_lasting)
        else:
            self.succeeded()

    def give_up(self) -> None:
        """Ends the failure, because the work is no longer needed."""
        if self.failure:
            _failing.pop(self, None)
            self.failure = ""
            if self._tell:
                self._tell("")


def failures() -> list[str]:
    """One sentence for each work of this process that keeps failing. Any thread may call it."""
    latest = time.monotonic() - PATIENCE_S
    lasting = (work for work, since in _failing.copy().items() if since <= latest)
    texts = (work.failure for work in lasting if not work.has_lapsed)
    return [_line(text) for text in dict.fromkeys(texts) if text][:_MAX_FAILURES]


def _line(text: str) -> str:
    """An error may have line breaks, or a file name that is not UTF-8."""
    return " ".join(text[:_MAX_LETTERS].split()).encode(errors="replace").decode()
