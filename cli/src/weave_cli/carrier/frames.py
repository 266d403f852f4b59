"""Writes and reads messages on a stream of bytes."""

from __future__ import annotations

from typing import IO

from google.protobuf.message import DecodeError, Message

# The largest message of a service, and room for its envelope.
MAX_BYTES = (16 << 20) + 1024
_LENGTH_BYTES = 4


def write(stream: IO[bytes], message: Message) -> None:
    """Sends one message at once. Raises OSError."""
    data = message.SerializeToString()
    stream.write(len(data).to_bytes(_LENGTH_BYTES) + data)
    stream.flush()


def read[M: Message](stream: IO[bytes], kind: type[M]) -> M:
    """Returns the next message. Raises EOFError at the end, and OSError and DecodeError."""
    length = int.from_bytes(_exactly(stream, _LENGTH_BYTES))
    if length > MAX_BYTES:
        raise DecodeError(f"a message has more than {MAX_BYTES >> 20} MiB")
    return kind.FromString(_exactly(stream, length))


def _exactly(stream: IO[bytes], count: int) -> bytes:
    data = stream.read(count)
    if len(data) < count:
        raise EOFError
    return data
