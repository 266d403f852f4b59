"""The messages of a handshake of WireGuard, as far as TCP paths look at them."""

from __future__ import annotations


def begin(index: bytes) -> bytes:
    """The first message. `index`: four bytes."""
    return b"\1\0\0\0" + index + bytes(140)


def answer(index: bytes) -> bytes:
    """The answer to it."""
    return b"\2\0\0\0" + b"mine" + index + bytes(80)


def packet(index: bytes, kind: int = 4) -> bytes:
    """An empty packet in the session with this index."""
    return bytes([kind, 0, 0, 0]) + index + bytes(24)
