"""Messages on a byte stream: a 4-byte big-endian length, then that many bytes (ADR 0001)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from typing import Any, Protocol

from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_runtime.network.reasons import words_of

LENGTH_BYTES = 4
# ADR 0001: large enough for the largest document. If 30 links send one at once, that is still less
# than 32 MiB.
MAX_MESSAGE_BYTES = 1 << 20
# A greeting is tiny. An unknown host must not be able to send a megabyte.
MAX_GREETING_BYTES = 4096
# A Hello with all its addresses, features and ranges is much smaller, and so is a verdict. Without
# a secret any host may send them.
MAX_HELLO_BYTES = 64 << 10
CLOSED_BY_PEER = Refusal(RefusalCode.UNSPECIFIED, "the peer closed the connection")
_CHUNK_BYTES = 1 << 16


class ByteStream(Protocol):
    """An ordered stream of bytes in both directions, plain or encrypted."""

    @property
    def local(self) -> tuple[Any, ...]:
        """The own end, as `getsockname` returns it."""
        ...

    @property
    def received_at(self) -> float:
        """When the last bytes came in, on the event loop's clock."""
        ...

    @property
    def unsent(self) -> int:
        """The number of bytes that the kernel has not accepted yet."""
        ...

    async def read_exactly(self, count: int) -> bytes:
        """Waits for `count` bytes. Raises asyncio.IncompleteReadError at the end, or OSError."""
        ...

    def write(self, data: bytes) -> None:
        """Queues bytes. Never blocks."""
        ...

    async def drain(self) -> None:
        """Waits until little is unsent. Raises OSError."""
        ...

    def finish(self) -> None:
        """Closes the sending direction after the bytes written so far. Idempotent."""
        ...

    def abort(self) -> None:
        """Closes the stream at once. Unsent bytes are lost. Idempotent."""
        ...


class PlainStream:
    """A byte stream over TCP without encryption."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._clock = asyncio.get_running_loop().time
        self.received_at = self._clock()

    @property
    def local(self) -> tuple[Any, ...]:
        """See ByteStream."""
        address: tuple[Any, ...] = self._writer.get_extra_info("sockname")
        return address

    @property
    def unsent(self) -> int:
        """See ByteStream."""
        return self._writer.transport.get_write_buffer_size()

    async def read_some(self, limit: int = _CHUNK_BYTES) -> bytes:
        """Waits for at least one byte. Empty at the end of the stream."""
        data = await self._reader.read(limit)
        self.received_at = self._clock()
        return data

    async def read_exactly(self, count: int) -> bytes:
        """See ByteStream."""
        # StreamReader.readexactly would not update `received_at` during a large message on a slow
        # link.
        data = await self.read_some(count) if count else b""
        if len(data) == count:
            return data
        chunks = [data]
        missing = count - len(data)
        while missing:
            if not chunks[-1]:
                raise asyncio.IncompleteReadError(b"".join(chunks), count)
            chunks.append(await self.read_some(min(missing, _CHUNK_BYTES)))
            missing -= len(chunks[-1])
        return b"".join(chunks)

    def write(self, data: bytes) -> None:
        """See ByteStream."""
        self._writer.write(data)

    async def drain(self) -> None:
        """See ByteStream."""
        await self._writer.drain()

    def finish(self) -> None:
        """See ByteStream."""
        if not self._writer.is_closing():
            # The other side may have reset the connection a moment ago.
            with contextlib.suppress(OSError):
                self._writer.write_eof()

    def abort(self) -> None:
        """See ByteStream."""
        self._writer.transport.abort()

    async def give_away(self) -> tuple[socket.socket, bytes]:
        """The connection, and the bytes that came already. This stream has ended then.

        All bytes that were written must have left.
        """
        held = self._writer.get_extra_info("socket")
        connection = socket.socket(fileno=os.dup(held.fileno()))
        transport = self._writer.transport
        assert isinstance(transport, asyncio.ReadTransport)
        transport.pause_reading()
        self._reader.feed_eof()
        came = await self._reader.read()
        self.abort()
        return connection, came


def encode_message(payload: bytes) -> bytes:
    """The length and the payload. Raises ValueError over the limit."""
    if len(payload) > MAX_MESSAGE_BYTES:
        raise ValueError(f"message of {len(payload)} bytes, over the limit of {MAX_MESSAGE_BYTES}")
    return len(payload).to_bytes(LENGTH_BYTES, "big") + payload


async def read_message(stream: ByteStream, limit: int = MAX_MESSAGE_BYTES) -> bytes:
    """The next message. Raises LinkError: MALFORMED over the limit, else the network's error."""
    try:
        length = int.from_bytes(await stream.read_exactly(LENGTH_BYTES), "big")
        if length > limit:
            reason = f"message of {length} bytes, over the limit of {limit}"
            raise LinkError(Refusal(RefusalCode.MALFORMED, reason))
        return await stream.read_exactly(length) if length else b""
    except asyncio.IncompleteReadError as error:
        raise LinkError(CLOSED_BY_PEER) from error
    except OSError as error:
        raise LinkError(network_refusal(error)) from error


def network_refusal(error: OSError) -> Refusal:
    """An error of the network as a readable reason."""
    return Refusal(RefusalCode.UNSPECIFIED, words_of(error))
