"""The callers that wait, and the allocations to undo when they have gone.

An allocation must not stay if no caller got the answer. Several calls for one attachment share its
allocation, so the last call decides. It undoes the allocation if no call got an answer, and if the
attachment had no addresses before the first call.
"""

from __future__ import annotations

import asyncio
import itertools
from dataclasses import dataclass

from weave_ipam.core.values.effects import RequestId
from weave_ipam.core.values.results import Result
from weave_ipam.errors import Overloaded
from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError
from weave_runtime.observability import telemetry

# A node has some hundreds of pods. More callers mean a fault in another program.
MAX_WAITING = 4096
# The time that the answer needs to reach a caller: a part of the caller's timeout, within limits.
MARGIN = 0.1
LEAST_MARGIN_S = 0.02
GREATEST_MARGIN_S = 0.5


@dataclass(slots=True)
class _Interest:
    """The running calls for one attachment."""

    held_before: bool
    outstanding: int = 0
    told: bool = False


@dataclass(slots=True)
class _Waiting:
    future: asyncio.Future[Result]
    key: AttachmentKey | None
    until_boot: bool
    # The span of the caller. Empty: there is none.
    traceparent: str
    submitted: bool = False
    # The generation of the attachment's allocation when the core got the request. 0: there was
    # none.
    generation_before: int = 0


class Callers:
    """All requests that have not ended."""

    def __init__(self) -> None:
        self._ids = itertools.count(1)
        self._waiting: dict[RequestId, _Waiting] = {}
        self._interests: dict[AttachmentKey, _Interest] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def open(
        self, key: AttachmentKey | None = None, *, until_boot: bool = False
    ) -> tuple[RequestId, asyncio.Future[Result]]:
        """Creates a request. With a key, it allocates for that attachment. `until_boot`: only until
        the next boot. Raises Overloaded."""
        if len(self._waiting) >= MAX_WAITING:
            raise Overloaded(f"{len(self._waiting)} calls are waiting, more are not accepted")
        request = RequestId(next(self._ids))
        future: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._waiting[request] = _Waiting(future, key, until_boot, telemetry.traceparent())
        return request, future

    def spare_id(self) -> RequestId:
        """An id for a request without a caller."""
        return RequestId(next(self._ids))

    def submit(self, request: RequestId, generation_before: int) -> bool:
        """The core is about to get the request. Returns False if the caller was cancelled.

        `generation` is that of the attachment's current allocation. 0: there is none.
        """
        waiting = self._waiting.get(request)
        if waiting is None or waiting.future.done():
            return False
        waiting.submitted = True
        waiting.generation_before = generation_before
        if waiting.key is not None:
            fresh = _Interest(held_before=generation_before > 0)
            interest = self._interests.setdefault(waiting.key, fresh)
            interest.outstanding += 1
        return True

    def traceparent(self) -> str:
        """The span of an allocation that waits. Empty: none of them belongs to a trace."""
        waiting = (w.traceparent for w in self._waiting.values() if w.key is not None)
        return next(filter(None, waiting), "")

    def is_until_boot(self, request: RequestId) -> bool:
        """Whether the request allocates only until the next boot."""
        waiting = self._waiting.get(request)
        return waiting is not None and waiting.until_boot

    def generation_before(self, request: RequestId) -> int:
        """The generation that `submit` got for this request."""
        return self._waiting[request].generation_before

    def answer(self, request: RequestId, outcome: Result | DomainError) -> None:
        """Gives the result to the caller, if it still waits."""
        waiting = self._waiting.get(request)
        if waiting is None or waiting.future.done():
            return
        if isinstance(outcome, DomainError):
            waiting.future.set_exception(outcome)
        else:
            waiting.future.set_result(outcome)

    def end(self, request: RequestId, *, told: bool) -> AttachmentKey | None:
        """Ends a request. Returns the attachment whose allocation must be undone, or None."""
        waiting = self._waiting.pop(request)
        if waiting.key is None or not waiting.submitted:
            return None
        interest = self._interests[waiting.key]
        interest.outstanding -= 1
        interest.told |= told
        if interest.outstanding:
            return None
        del self._interests[waiting.key]
        return None if interest.told or interest.held_before else waiting.key


def margin(timeout_s: float) -> float:
    """The part of a caller's time that is reserved for the answer."""
    return min(max(timeout_s * MARGIN, LEAST_MARGIN_S), GREATEST_MARGIN_S)
