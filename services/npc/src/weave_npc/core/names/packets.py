"""Finds the DNS messages in the packets of a resolver.

Over TCP, each message follows its length. A pod can make a resolver send bytes of its choice, as in
a TXT record. So a stream is only read from its first byte on, and never after a gap.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import NamedTuple

from weave_model.prefix import Prefix

_TCP, _UDP = 6, 17
_UDP_HEADER = 8
_SYN, _RESET = 2, 4
_SEQUENCES = 1 << 32
# The limits of segments that wait for an earlier one.
_EARLY_BYTES, _EARLY_SEGMENTS = 1 << 16, 64


class Packet(NamedTuple):
    """A packet from a resolver to a port of a pod. `sequence` is None for UDP."""

    resolver: Prefix
    pod: Prefix
    port: int
    payload: bytes
    sequence: int | None = None
    flags: int = 0

    @property
    def opens(self) -> bool:
        """Whether it is the first segment of a connection."""
        return bool(self.flags & _SYN)

    @property
    def resets(self) -> bool:
        """Whether it aborts its connection."""
        return bool(self.flags & _RESET)


def read_packet(data: bytes) -> Packet | None:
    """None: it is not a whole packet of UDP or TCP."""
    with suppress(IndexError, ValueError, struct.error):
        if data[0] >> 4 == 4:
            length, fragment, protocol = struct.unpack_from(">2xH2xHxB", data)
            start, ends = (data[0] & 15) * 4, (data[12:16], data[16:20])
            if fragment & 0x3FFF:
                return None
        else:
            length, protocol = struct.unpack_from(">4xHB", data)
            length, start, ends = length + 40, 40, (data[8:24], data[24:40])
        if length != len(data):
            return None
        resolver, pod = (Prefix.from_bytes(end, len(end) * 8) for end in ends)
        if protocol == _UDP:
            port, size = struct.unpack_from(">2xHH", data, start)
            return Packet(resolver, pod, port, data[start + _UDP_HEADER : start + size])
        if protocol == _TCP:
            port, sequence, words, flags = struct.unpack_from(">2xHI4xBB", data, start)
            return Packet(resolver, pod, port, data[start + (words >> 4) * 4 :], sequence, flags)
    return None


class Stream:
    """What a resolver sends in one TCP connection, after a SYN with this sequence number."""

    def __init__(self, sequence: int) -> None:
        self._first = sequence + 1
        # The number of bytes that have arrived in order.
        self._count = 0
        self._unread = bytearray()
        self._early: dict[int, bytes] = {}

    @property
    def size(self) -> int:
        """The bytes that it keeps."""
        return len(self._unread) + sum(map(len, self._early.values()))

    def take(self, sequence: int, payload: bytes) -> list[bytes]:
        """The messages that a segment completes. Segments may repeat, overlap and come early."""
        half = _SEQUENCES // 2
        ahead = (sequence - self._first - self._count + half) % _SEQUENCES - half
        if ahead > _EARLY_BYTES or (ahead > 0 and len(self._early) >= _EARLY_SEGMENTS):
            return []
        start = self._count + ahead
        self._early[start] = max(payload, self._early.get(start, b""), key=len)
        for start in sorted(self._early):
            if start > self._count:
                break
            new = self._early.pop(start)[self._count - start :]
            self._unread += new
            self._count += len(new)
        messages = []
        while len(self._unread) >= (end := 2 + int.from_bytes(self._unread[:2], "big")):
            messages.append(bytes(self._unread[2:end]))
            del self._unread[:end]
        return messages
