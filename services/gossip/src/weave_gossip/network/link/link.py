"""An established link: sends and receives frames, and notices when the other side is dead.

The link ends when no byte arrives for SILENCE_S, although peers ping every two seconds. It also
ends when the other side takes no byte out of a full send buffer for DRAIN_S. Both count bytes
instead of messages, so a large message on a slow line does not end the link.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, Protocol

from weave_gossip.codec.frames import decode_frame, encode_frame
from weave_gossip.core.effects import LinkId
from weave_gossip.core.messages import Documents, Message, Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import ByteStream, encode_message, read_message

log = logging.getLogger(__name__)

# ADR 0001: four missing answers with a ping every 2 s. All peers must notice a dead one within 10
# s.
SILENCE_S = 8.0
DRAIN_S = 8.0
# Above this the core stops sending documents. So the memory of one link is at most this plus one
# batch of effects.
SEND_BUFFER_BYTES = 256 << 10
# How long a closing link may take to send its last frame.
LINGER_S = 1.0
# A message that takes longer to arrive is a large one on a slow line.
PART_S = 1.0
# How many documents are handled before other links have their turn. Each takes 0.15 ms, mostly for
# its signature. So 30 links that send without a pause delay a ping by less than a second.
TURN_DOCUMENTS = 64
# If a timer is this late, this process was stopped (SIGSTOP, a suspended machine). Then it first
# reads the bytes that wait in the kernel.
_LATE_S = 1.0


class LinkEvents(Protocol):
    """Receives the events of a link. Calls come from the event loop, never from within `send`."""

    def link_received(self, link: LinkId, message: Message) -> None:
        """A valid frame arrived."""
        ...

    def link_drained(self, link: LinkId) -> None:
        """The send buffer was full and is now nearly empty."""
        ...

    def link_ended(self, link: LinkId, refusal: Refusal) -> None:
        """The link ended. Called once, and not after `close`."""
        ...


class EstablishedLink:
    """Owns the stream and its tasks until the link ends."""

    def __init__(self, link_id: LinkId, stream: ByteStream, events: LinkEvents) -> None:
        self.id = link_id
        self._stream = stream
        self._events = events
        self._loop = asyncio.get_running_loop()
        self._is_closed = False
        self._drain: asyncio.Task[None] | None = None
        # When the last bytes of the last message came in, and the last bytes of all.
        self._message_at = self._heard_at = stream.received_at
        self._unsent = 0
        self._reader = self._loop.create_task(self._read(), name=f"link {link_id}")
        self._watchdog = self._arm(SILENCE_S, self._check_silence)

    @property
    def local(self) -> tuple[Any, ...]:
        """The own end, as `getsockname` returns it."""
        return self._stream.local

    def send(self, message: Message) -> bool:
        """Queues a frame. False: the send buffer is now full, and `link_drained` follows."""
        if self._is_closed:
            return True
        self._stream.write(encode_message(encode_frame(message)))
        if self._drain is not None or self._stream.unsent <= SEND_BUFFER_BYTES:
            return True
        self._drain = self._loop.create_task(self._wait_until_drained(), name=f"drain {self.id}")
        return False

    def has_received_part(self) -> bool:
        """Whether a part of a large message arrived since the last call."""
        before, self._heard_at = self._heard_at, self._stream.received_at
        return self._heard_at > max(before, self._message_at + PART_S)

    def has_sent_part(self) -> bool:
        """Whether the full send buffer has become smaller since the last call."""
        before, self._unsent = self._unsent, self._stream.unsent
        return self._drain is not None and self._unsent < before

    def close(self, refusal: Refusal | None) -> None:
        """Sends the reason as the last frame, if possible within LINGER_S. Idempotent."""
        if self._is_closed:
            return
        if refusal is not None:
            self._stream.write(encode_message(encode_frame(refusal)))
        self._stop()
        self._stream.finish()
        self._loop.call_later(LINGER_S, self._stream.abort)

    async def closed(self) -> None:
        """Waits until the reader has exited."""
        await asyncio.wait({self._reader})

    async def _read(self) -> None:
        try:
            while True:
                data = await read_message(self._stream)
                self._message_at = self._stream.received_at
                # Reads on after `close`: unread bytes would reset the connection, and our last
                # frame could be lost.
                if not self._is_closed:
                    await self._handle(data)
        except LinkError as error:
            self._end(error.refusal)
        except Exception:
            log.exception("could not handle a frame")
            self._end(Refusal(RefusalCode.UNSPECIFIED, "internal error: see the log"))

    async def _handle(self, data: bytes) -> None:
        try:
            message = decode_frame(data)
        except ValueError as error:
            refusal = Refusal(RefusalCode.MALFORMED, f"malformed frame: {error}")
            self._events.link_ended(self.id, refusal)
            self.close(refusal)
            return
        for part in _parts(message):
            if not self._is_closed:
                self._events.link_received(self.id, part)
            # Reading does not wait while there are messages, so other links need a turn.
            await asyncio.sleep(0)

    async def _wait_until_drained(self) -> None:
        try:
            while True:
                unsent = self._stream.unsent
                try:
                    async with asyncio.timeout(DRAIN_S):
                        await self._stream.drain()
                    break
                except TimeoutError:
                    if self._stream.unsent >= unsent:
                        raise
        except TimeoutError:
            reason = f"nothing could be sent for {DRAIN_S:g} s"
            self._end(Refusal(RefusalCode.TIMEOUT, reason))
            return
        except OSError:
            # The reader gets the same error and ends the link.
            return
        self._drain = None
        if not self._is_closed:
            self._events.link_drained(self.id)

    def _check_silence(self, due: float) -> None:
        now = self._loop.time()
        silent_s = now - self._stream.received_at
        if silent_s < SILENCE_S:
            self._watchdog = self._arm(SILENCE_S - silent_s, self._check_silence)
        elif now - due > _LATE_S:
            self._watchdog = self._arm(_LATE_S, self._check_silence)
        else:
            reason = f"nothing received for {SILENCE_S:g} s"
            refusal = Refusal(RefusalCode.TIMEOUT, reason)
            if not self._is_closed:
                self._events.link_ended(self.id, refusal)
                self.close(refusal)

    def _arm(self, delay_s: float, callback: Callable[[float], None]) -> asyncio.TimerHandle:
        due = self._loop.time() + delay_s
        return self._loop.call_at(due, callback, due)

    def _end(self, refusal: Refusal) -> None:
        """The stream has failed."""
        self._stream.abort()
        if not self._is_closed:
            self._stop()
            self._events.link_ended(self.id, refusal)

    def _stop(self) -> None:
        self._is_closed = True
        self._watchdog.cancel()
        if self._drain is not None and self._drain is not asyncio.current_task():
            self._drain.cancel()


def _parts(message: Message | None) -> Iterator[Message]:
    """The message, in parts if it would take long. Nothing for one of an unknown kind."""
    if not isinstance(message, Documents) or len(message.documents) <= TURN_DOCUMENTS:
        if message is not None:
            yield message
        return
    for start in range(0, len(message.documents), TURN_DOCUMENTS):
        yield replace(message, documents=message.documents[start : start + TURN_DOCUMENTS])
