"""One call at a time for each attachment.

A DEL may come while an ADD of its attachment is running. It stops the ADD and waits for its undo.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager

from weave_cni_shim.errors import Superseded
from weave_model.attachment import AttachmentKey
from weave_model.errors import Aborted
from weave_runtime.tasks.in_use import ValuesInUse


class Turn:
    """The lock of one attachment, and the ADD that holds it."""

    def __init__(self, key: AttachmentKey) -> None:
        self.lock = asyncio.Lock()
        # A removal failed, and its caller stores a DEL for later. An ADD that already waits for the
        # lock must fail, because that DEL would also remove its interface.
        self.has_failed_removal = False
        self._key = key
        self._deadline: asyncio.Timeout | None = None
        self._is_superseded = False

    @asynccontextmanager
    async def in_time(self, limit_s: float | None) -> AsyncIterator[None]:
        """Limits the steps of an ADD. Raises TimeoutError, or Superseded if a DEL came."""
        self._is_superseded = False
        try:
            async with asyncio.timeout(limit_s) as self._deadline:
                yield
        except TimeoutError as error:
            if self._is_superseded:
                text = f"attach: a DEL of {self._key} came in the meantime"
                raise Superseded(text) from error
            raise
        finally:
            self._deadline = None

    def note_failed_removal(self) -> None:
        """Lets the ADDs fail that already wait for their turn."""
        self.has_failed_removal = True

    def stop_add(self) -> None:
        """Stops the steps of a running ADD. Its undo continues."""
        if self._deadline and not self._deadline.expired():
            self._is_superseded = True
            self._deadline.reschedule(0.0)


class Turns:
    """The attachments with a call in progress."""

    def __init__(self) -> None:
        self._turns = ValuesInUse[AttachmentKey, Turn](Turn)
        self._observers: list[set[AttachmentKey]] = []

    def is_busy(self, key: AttachmentKey) -> bool:
        """Whether a call for the attachment is in progress."""
        return key in self._turns

    @contextmanager
    def observed(self) -> Iterator[Collection[AttachmentKey]]:
        """The attachments that had a call at any time since the beginning of `with`."""
        seen = set(self._turns)
        self._observers.append(seen)
        try:
            yield seen
        finally:
            self._observers = [each for each in self._observers if each is not seen]

    @asynccontextmanager
    async def turn(self, key: AttachmentKey) -> AsyncIterator[Turn]:
        """Waits for all earlier calls of the attachment."""
        for seen in self._observers:
            seen.add(key)
        with self._turns.use(key) as turn:
            async with turn.lock:
                yield turn

    @asynccontextmanager
    async def turn_to_add(self, key: AttachmentKey) -> AsyncIterator[Turn]:
        """Like `turn`. Raises Aborted if an earlier removal failed while this call waited."""
        async with self.turn(key) as turn:
            if turn.has_failed_removal:
                raise Aborted(f"an earlier DEL of {key} is still waiting")
            yield turn

    @asynccontextmanager
    async def turn_to_remove(self, key: AttachmentKey) -> AsyncIterator[None]:
        """Like `turn`, but stops a running ADD."""
        present = self._turns.get(key)
        if present:
            present.stop_add()
        try:
            async with self.turn(key) as present:
                yield
        except BaseException:
            if present:
                present.note_failed_removal()
            raise
