"""Searches datagrams of connection tracking without decoding them.

A table of 100,000 entries gives 20 MB of answers, and hardly any entry matters. So a caller first
searches a whole datagram, some 100 entries, for addresses. It decodes only datagrams with a match.
"""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterable, Iterator

from weave_netlink import wire
from weave_netlink.conntrack import SOURCE_PORT, SOURCES

# linux/netlink.h: NLA_F_NESTED.
_NESTED = 1 << 15
# Source and destination of each family.
_IP_ENDS = tuple((source, source + 1) for source in SOURCES.values())


def _ends_of_length(length: int, ends: tuple[int, int]) -> re.Pattern[bytes]:
    source, destination = (re.escape(wire.ATTRIBUTE.pack(4 + length, end)) for end in ends)
    return re.compile(b"(?:%b|%b)(?=(.{%d}))" % (source, destination, length), re.DOTALL)


_ENDS = tuple(_ends_of_length(length, ends) for length, ends in zip((4, 16), _IP_ENDS, strict=True))


def _same_source(length: int, ends: tuple[int, int]) -> re.Pattern[bytes]:
    """Matches a connection whose replies go to its source address, so the
    source is not translated."""
    source, destination = (re.escape(wire.ATTRIBUTE.pack(4 + length, end)) for end in ends)
    # Between the addresses of both directions are the attributes of the protocol, at most 44 bytes.
    pattern = b"%b(.{%d})%b.{%d}.{8,52}?%b(.{%d})%b\\1"
    parts = (source, length, destination, length, source, length, destination)
    return re.compile(pattern % parts, re.DOTALL)


_SAME_SOURCE = tuple(
    _same_source(length, ends) for length, ends in zip((4, 16), _IP_ENDS, strict=True)
)


# The length and the type at the start of a message, and the length of an attribute.
_START, _LENGTH = struct.Struct("=IH"), struct.Struct("=H")
_ENTRY = 1 << 8
# The tuples of both directions are the first attributes. Each begins with three headers and the
# source.
_TUPLES, _SOURCE = wire.HEADER.size + 4, 3 * wire.ATTRIBUTE.size
_STATUS, _TIMEOUT = wire.ATTRIBUTE.pack(8, 3), wire.ATTRIBUTE.pack(8, 7)
# An entry in a flowtable has no timeout.
_OFFLOADED_S = (1 << 32) - 1
_TCP_STATE = struct.pack("=H", 1 | _NESTED) + wire.ATTRIBUTE.pack(5, 1)
# The TCP flags of the client with IP_CT_TCP_FLAG_BE_LIBERAL, and the header of the server's.
_LIBERAL = re.compile(
    b"%b[%b]\0\0\0%b"
    % (
        wire.ATTRIBUTE.pack(6, 4),
        re.escape(bytes(flags for flags in range(256) if flags & 8)),
        wire.ATTRIBUTE.pack(6, 5),
    )
)


def mentioned(datagram: bytes) -> set[bytes]:
    """All addresses of connections in a datagram, 4 or 16 bytes each.
    There may be false matches."""
    return {found for pattern in _ENDS for found in pattern.findall(datagram)}


def has_liberal(data: bytes) -> bool:
    """Whether there is a TCP connection whose sequence numbers the kernel does not check."""
    return _LIBERAL.search(data) is not None


def port_pattern(ports: Iterable[int], field: int = SOURCE_PORT) -> re.Pattern[bytes]:
    """Matches where a connection may lead to one of these ports: its replies come from there.

    With the field of the destination port, it matches the port before any translation.
    """
    return re.compile(b"|".join(re.escape(wire.u16_big_endian(field, p)) for p in ports))


def summaries(datagram: bytes) -> Iterator[tuple[bytes, bytes, int, int, int, slice]]:
    """For each connection: the addresses that opened it and that answer, the lowest byte of its
    status, its TCP state or 0, its remaining seconds, and the place of its payload for
    `conntrack.decode`."""
    offset, size = 0, len(datagram)
    while offset < size:
        length, kind = _START.unpack_from(datagram, offset)
        if kind == _ENTRY:
            octets = 4 if datagram[offset + wire.HEADER.size] == socket.AF_INET else 16
            there, end = offset + _TUPLES, offset + length
            back = there + _LENGTH.unpack_from(datagram, there)[0]
            rest = back + _LENGTH.unpack_from(datagram, back)[0]
            state = datagram.find(_TCP_STATE, rest, end)
            timeout = datagram.find(_TIMEOUT, rest, end)
            yield (
                datagram[there + _SOURCE : there + _SOURCE + octets],
                datagram[back + _SOURCE : back + _SOURCE + octets],
                datagram[datagram.index(_STATUS, rest, end) + 7],
                datagram[state + len(_TCP_STATE)] if state > 0 else 0,
                int.from_bytes(datagram[timeout + 4 : timeout + 8])
                if timeout > 0
                else _OFFLOADED_S,
                slice(offset + wire.HEADER.size, end),
            )
        offset += (length + 3) & ~3


def untranslated(datagram: bytes) -> set[tuple[bytes, bytes]]:
    """Source and real destination of connections whose source is not translated.
    There may be false matches."""
    return {found for pattern in _SAME_SOURCE for found in pattern.findall(datagram)}
