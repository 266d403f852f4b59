"""The owner of the allocator: one task that processes all inputs in turns.

In a turn, the task passes all waiting inputs to the core. Then it writes all records in one commit,
and performs the other effects in order. Inputs that arrive during a commit wait for the next turn.
So many callers share one write.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Protocol, TypeVar

from weave_ipam.codec.store import entries_of
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.values.effects import Answer, Effect, Note, Persist, RequestId, Severity
from weave_ipam.core.values.records import AllocationRecord, QuarantineGone, Record
from weave_ipam.core.values.results import Allocated, Result, Status
from weave_ipam.driver.callers import Callers, margin
from weave_ipam.driver.wall_clock import WallClock
from weave_ipam.errors import StillWaiting
from weave_model.attachment import AttachmentKey
from weave_model.errors import NotReady
from weave_runtime.store import Store, StoreError
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.waits import is_set_within

R = TypeVar("R")
Submit = Callable[[RequestId, float], None]

# The pause before a failed write is repeated, for example when the disk is full or Redis is
# unreachable.
FIRST_STORE_RETRY_S = 0.1
LONGEST_STORE_RETRY_S = 5.0

_LEVELS = {
    Severity.INFO: logging.INFO,
    Severity.WARNING: logging.WARNING,
    Severity.ERROR: logging.ERROR,
}

log = logging.getLogger(__name__)


class Performer(Protocol):
    """Performs effects that concern other services. It must not block or raise an error."""

    def perform(self, effect: Effect) -> None:
        """Performs an effect, or starts to."""


@dataclass(frozen=True, slots=True)
class _Submission:
    """How to pass a request to the core, and the attachment that it concerns."""

    submit: Submit
    key: AttachmentKey | None
    allocates: bool = False
    until_boot: bool = False


class Owner:
    """The only task that changes the allocator. Other tasks use `post` and `submit`."""

    def __init__(self, allocator: Allocator, store: Store, clock: WallClock | None = None) -> None:
        self.allocator = allocator
        # The reason why nothing can be written now. Empty: the store works.
        self.store_failure = ""
        self._performer: Performer | None = None
        self._store = store
        self._clock = clock or WallClock()
        self._callers = Callers()
        self._submissions: list[tuple[RequestId, _Submission]] = []
        self._inputs: dict[Hashable, Callable[[float], None]] = {}
        self._readers: list[tuple[asyncio.Future[None], Callable[[], None]]] = []
        self._entries: dict[str, bytes | None] = {}
        self._wake = asyncio.Event()
        self._status: Status | None = None

    @property
    def waiting(self) -> int:
        """The callers whose requests have not ended."""
        return len(self._callers)

    @property
    def traceparent(self) -> str:
        """The span of a caller that waits for addresses. Empty: there is none."""
        return self._callers.traceparent()

    def status(self) -> Status:
        """The status of the core after the last turn."""
        if self._status is None:
            self._status = self.allocator.status()
        return self._status

    def post(self, work: Callable[[float], None], replaces: Hashable = None) -> None:
        """Runs `work` in the next turn, with the current time.

        If several inputs have the same `replaces`, only the newest runs.
        """
        self._inputs[replaces if replaces is not None else object()] = work
        self._wake.set()

    def remember(self, key: str, value: bytes | None) -> None:
        """Writes an entry of the shell with the next commit."""
        self._entries[key] = value
        self._wake.set()

    async def call(
        self, submit: Submit, *, timeout_s: float, key: AttachmentKey | None = None
    ) -> Result:
        """Submits a request, for one attachment or none, and waits for the result.

        Raises DomainError.
        """
        outcome, _ = await self._call(_Submission(submit, key), timeout_s)
        return outcome

    async def allocate(
        self, submit: Submit, key: AttachmentKey, *, timeout_s: float, until_boot: bool = False
    ) -> tuple[Allocated, bool]:
        """Submits an allocation. Also returns whether the attachment had addresses before. Raises
        DomainError.

        If the call is cancelled or its time is over, a new allocation is undone. With `until_boot`
        a power cut may undo it, too.
        """
        submission = _Submission(submit, key, allocates=True, until_boot=until_boot)
        outcome, generation_before = await self._call(submission, timeout_s)
        assert isinstance(outcome, Allocated)
        return outcome, generation_before > 0

    async def _call(self, submission: _Submission, timeout_s: float) -> tuple[Result, int]:
        self._check_store()
        key = submission.key if submission.allocates else None
        request, future = self._callers.open(key, until_boot=submission.until_boot)
        self._submissions.append((request, submission))
        self._wake.set()
        told = False
        try:
            async with asyncio.timeout(timeout_s - margin(timeout_s)):
                outcome = await future
            told = True
            return outcome, self._callers.generation_before(request)
        except TimeoutError:
            why = self.allocator.why_pending(request)
            raise StillWaiting(why or "not done in time") from None
        finally:
            if told:
                self._callers.end(request, told=True)
            else:
                if future.done() and not future.cancelled():
                    future.exception()  # No other task reads this error.
                future.cancel()
                self.post(lambda now: self._abandon(request, now))

    async def read(self, query: Callable[[], R]) -> R:
        """Runs `query` when all known state is durable, and returns its result."""
        self._check_store()
        results: list[R] = []
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._readers.append((done, lambda: results.append(query())))
        self._wake.set()
        await done
        return results[0]

    async def until_done(self) -> None:
        """Returns when all earlier inputs are processed and durable, however long that takes."""
        while True:
            try:
                return await self.read(lambda: None)
            except NotReady:
                await asyncio.sleep(LONGEST_STORE_RETRY_S)

    async def run(self, performer: Performer) -> None:
        """Runs the allocator. Never returns."""
        self._performer = performer
        while True:
            await self._input_or_deadline()
            await self._turn()

    async def _input_or_deadline(self) -> None:
        deadline = self.allocator.next_deadline()
        wait_s = None if deadline is None else self._clock.left_s(deadline)
        await is_set_within(self._wake, wait_s)

    async def _turn(self) -> None:
        self._wake.clear()
        submissions, self._submissions = self._submissions, []
        inputs, self._inputs = self._inputs, {}
        readers, self._readers = self._readers, []
        now = self._now()
        self._submit(submissions, now)
        for work in inputs.values():
            work(now)
        self.allocator.tick(now)
        for _, query in readers:
            query()
        effects = self.allocator.take_effects()
        self._status = None
        await self._commit(effects, [done for done, _ in readers])
        self._perform(effects)
        for done, _ in readers:
            if not done.done():
                done.set_result(None)

    def _now(self) -> float:
        now, forward_s = self._clock.read()
        self.allocator.clock_set(forward_s)
        return now

    async def _commit(self, effects: list[Effect], readers: Iterable[asyncio.Future[None]]) -> None:
        """Returns when all state is durable. While the store fails, callers get its error."""
        records = [r for effect in effects if isinstance(effect, Persist) for r in effect.records]
        until_boot = not self._entries and self._is_until_boot(effects, records)
        entries = entries_of(records) | self._entries
        self._entries = {}
        backoff = Backoff(FIRST_STORE_RETRY_S, LONGEST_STORE_RETRY_S)
        while entries:
            try:
                await self._store.commit(entries, until_boot=until_boot)
                break
            except StoreError as error:
                self.store_failure = str(error)
                self._refuse(effects, readers)
                await asyncio.sleep(backoff.next_s())
        self.store_failure = ""

    def _is_until_boot(self, effects: Iterable[Effect], records: Iterable[Record]) -> bool:
        """Whether the records only concern addresses that no pod has after the next boot."""
        answers = [effect.request for effect in effects if isinstance(effect, Answer)]
        return (
            bool(answers)
            and all(map(self._callers.is_until_boot, answers))
            and all(isinstance(record, AllocationRecord | QuarantineGone) for record in records)
        )

    def _refuse(self, effects: list[Effect], readers: Iterable[asyncio.Future[None]]) -> None:
        for effect in effects:
            if isinstance(effect, Answer):
                self._callers.answer(effect.request, NotReady(self.store_failure))
        for done in readers:
            if not done.done():
                done.set_exception(NotReady(self.store_failure))

    def _perform(self, effects: Iterable[Effect]) -> None:
        assert self._performer
        for effect in effects:
            match effect:
                case Persist():
                    pass
                case Answer(request, outcome):
                    self._callers.answer(request, outcome)
                case Note(severity, text):
                    log.log(_LEVELS[severity], "%s", text)
                case _:
                    self._performer.perform(effect)

    def _submit(self, submissions: list[tuple[RequestId, _Submission]], now: float) -> None:
        """Passes requests to the core, each with the current allocation of its attachment.

        Each look-up after a change makes the core run its steps. So all attachments are looked up
        first. Only those that an earlier request of this turn may have changed are looked up again.
        """
        held = {s.key: self._generation(s.key) for _, s in submissions if s.allocates}
        touched: set[AttachmentKey | None] = set()
        for request, submission in submissions:
            generation = 0
            if submission.allocates:
                key = submission.key
                generation = self._generation(key) if key in touched else held[key]
            touched.add(submission.key)
            if self._callers.submit(request, generation):
                submission.submit(request, now)

    def _generation(self, key: AttachmentKey | None) -> int:
        allocation = self.allocator.lookup(key) if key is not None else None
        return allocation.generation if allocation is not None else 0

    def _abandon(self, request: RequestId, now: float) -> None:
        self.allocator.cancel(request, now)
        key = self._callers.end(request, told=False)
        allocation = self.allocator.lookup(key) if key is not None else None
        if key is not None and allocation is not None:
            self.allocator.release(self._callers.spare_id(), key, allocation.generation, now)

    def _check_store(self) -> None:
        if self.store_failure:
            raise NotReady(self.store_failure)
