"""Searches datagrams of connection tracking without decoding them.

A table of 100,000 entries gives 20 MB of answers, and hardly any entry matters. So a caller first
searches a whole datagram, some 100 entries, for addresses. It decodes only datagrams with a match.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable

from weave_netlink import wire
from weave_netlink.conntrack import ENDS, ORIGINAL, SOURCE_PORT, SOURCES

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


def _first_source(length: int, source: int) -> re.Pattern[bytes]:
    """Matches the source of a connection, not that of its replies."""
    ends = wire.ATTRIBUTE.size + 2 * (wire.ATTRIBUTE.size + length)
    ip = wire.ATTRIBUTE.pack(ends, ENDS | _NESTED)
    address = wire.ATTRIBUTE.pack(wire.ATTRIBUTE.size + length, source)
    kind = struct.pack("=H", ORIGINAL | _NESTED)
    return re.compile(re.escape(kind + ip + address) + b"(.{%d})" % length, re.DOTALL)


_FIRST_SOURCE = tuple(
    _first_source(length, ends[0]) for length, ends in zip((4, 16), _IP_ENDS, strict=True)
)


def mentioned(datagram: bytes) -> set[bytes]:
    """All addresses of connections in a datagram, 4 or 16 bytes each.
    There may be false matches."""
    return {found for pattern in _ENDS for found in pattern.findall(datagram)}


def port_pattern(ports: Iterable[int]) -> re.Pattern[bytes]:
    """Matches where a connection may lead to one of these ports: its replies come from there."""
    return re.compile(b"|".join(re.escape(wire.u16_big_endian(SOURCE_PORT, p)) for p in ports))


def beginners(datagram: bytes) -> list[bytes]:
    """For each connection in a datagram, the address that opened it."""
    return [found for pattern in _FIRST_SOURCE for found in pattern.findall(datagram)]


def untranslated(datagram: bytes) -> set[tuple[bytes, bytes]]:
    """Source and real destination of connections whose source is not translated.
    There may be false matches."""
    return {found for pattern in _SAME_SOURCE for found in pattern.findall(datagram)}
