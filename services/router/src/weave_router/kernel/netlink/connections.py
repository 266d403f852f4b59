"""Entries of connection tracking: linux/netfilter/nfnetlink_conntrack.h.

A table of 100,000 entries gives 20 MB of answers, and hardly any entry matters. So the router first
searches a whole datagram, some 100 entries, for addresses. It decodes only datagrams with a match.
"""

from __future__ import annotations

import errno
import re
import socket
import struct
from dataclasses import dataclass

from weave_model.prefix import Prefix
from weave_netlink import wire
from weave_netlink.wire import Message, Request
from weave_router.core.rules.closed_ports import CLOSED_PORTS
from weave_router.core.rules.connections import Connection

_SUBSYSTEM = 1
_CHANGE = _SUBSYSTEM << 8
_GET = _SUBSYSTEM << 8 | 1
_DELETE = _SUBSYSTEM << 8 | 2

# struct nfgenmsg: family, version, resource.
_NFGENMSG = struct.Struct("=BBH")
_TUPLE_ORIGINAL, _TUPLE_REPLY, _ID, _ZONE = 1, 2, 12, 18
_TUPLE_IP, _TUPLE_PROTO = 1, 2
# linux/netlink.h: NLA_F_NESTED.
_NESTED = 1 << 15
_PROTO_NUMBER, _PROTO_SOURCE_PORT = 1, 2
_PORT = struct.Struct("!H")
_PROTOCOL_INFO, _INFO_TCP, _FLAGS_ORIGINAL, _FLAGS_REPLY = 4, 1, 4, 5
# struct nf_ct_tcp_flags: the value and the mask of IP_CT_TCP_FLAG_BE_LIBERAL.
_LIBERAL = b"\x08\x08"
# Source and destination of each family.
_IP_ENDS = ((1, 2), (3, 4))


def _ends_of_length(length: int, ends: tuple[int, int]) -> re.Pattern[bytes]:
    source, destination = (re.escape(wire.ATTRIBUTE.pack(4 + length, end)) for end in ends)
    return re.compile(b"(?:%b|%b)(?=(.{%d}))" % (source, destination, length), re.DOTALL)


_ENDS = tuple(_ends_of_length(length, ends) for length, ends in zip((4, 16), _IP_ENDS, strict=True))


# A source port of the mesh. In a reply this is the port that the connection leads to.
_FROM_MESH_PORT = re.compile(
    re.escape(wire.ATTRIBUTE.pack(wire.ATTRIBUTE.size + _PORT.size, _PROTO_SOURCE_PORT))
    + b"(?:%b)" % b"|".join(re.escape(_PORT.pack(p)) for p in CLOSED_PORTS),
    re.DOTALL,
)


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
    ip = wire.ATTRIBUTE.pack(ends, _TUPLE_IP | _NESTED)
    address = wire.ATTRIBUTE.pack(wire.ATTRIBUTE.size + length, source)
    kind = struct.pack("=H", _TUPLE_ORIGINAL | _NESTED)
    return re.compile(re.escape(kind + ip + address) + b"(.{%d})" % length, re.DOTALL)


_FIRST_SOURCE = tuple(
    _first_source(length, ends[0]) for length, ends in zip((4, 16), _IP_ENDS, strict=True)
)


@dataclass(frozen=True, slots=True)
class Tracked:
    """A connection and the data that identify it in the kernel."""

    connection: Connection
    family: int
    # Attributes as read: the original tuple, the zone, the number of this entry.
    handle: bytes


def dump() -> Request:
    """All entries of both families."""
    return Request(_GET, 0, _NFGENMSG.pack(socket.AF_UNSPEC, 0, 0), "tracked connections")


def mentioned(datagram: bytes) -> set[bytes]:
    """All addresses of connections in a datagram, 4 or 16 bytes each.
    There may be false matches."""
    return {found for pattern in _ENDS for found in pattern.findall(datagram)}


def leads_to_mesh(datagram: bytes) -> bool:
    """Whether a connection to a port of the mesh may be in it."""
    return _FROM_MESH_PORT.search(datagram) is not None


def beginners(datagram: bytes) -> list[bytes]:
    """For each connection in a datagram, the address that opened it."""
    return [found for pattern in _FIRST_SOURCE for found in pattern.findall(datagram)]


def untranslated(datagram: bytes) -> set[tuple[bytes, bytes]]:
    """Source and real destination of connections whose source is not translated.
    There may be false matches."""
    return {found for pattern in _SAME_SOURCE for found in pattern.findall(datagram)}


def decode(message: Message) -> Tracked | None:
    """One entry. None: it has no readable addresses."""
    family, _, _ = _NFGENMSG.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _NFGENMSG.size)
    original = _ip_ends(attributes.get(_TUPLE_ORIGINAL, b""))
    reply = _ip_ends(attributes.get(_TUPLE_REPLY, b""))
    if original is None or reply is None:
        return None
    handle = wire.nested(_TUPLE_ORIGINAL, attributes[_TUPLE_ORIGINAL])
    handle += b"".join(
        wire.attribute(kind, attributes[kind]) for kind in (_ZONE, _ID) if kind in attributes
    )
    protocol, port = _answers_from(attributes[_TUPLE_REPLY])
    connection = Connection(*original, *reply, protocol=protocol, reply_source_port=port)
    return Tracked(connection, family, handle)


def remove(tracked: Tracked) -> Request:
    """Removes one entry. Succeeds if the entry has ended, even if another one has replaced it."""
    # Without a tuple the kernel would remove all entries. A handle always has one.
    payload = _NFGENMSG.pack(tracked.family, 0, 0) + tracked.handle
    return Request(_DELETE, 0, payload, tracked.connection, (errno.ENOENT,))


def loosen(tracked: Tracked) -> Request:
    """Lets a TCP connection pass whatever its sequence numbers are. Succeeds if it has ended."""
    flags = (wire.attribute(kind, _LIBERAL) for kind in (_FLAGS_ORIGINAL, _FLAGS_REPLY))
    info = wire.nested(_PROTOCOL_INFO, wire.nested(_INFO_TCP, *flags))
    payload = _NFGENMSG.pack(tracked.family, 0, 0) + tracked.handle + info
    return Request(_CHANGE, 0, payload, tracked.connection, (errno.ENOENT,))


def _ip_ends(tuple_: bytes) -> tuple[Prefix, Prefix] | None:
    ip = wire.parse_attributes(wire.parse_attributes(tuple_).get(_TUPLE_IP, b""))
    for source, destination in _IP_ENDS:
        if source in ip and destination in ip:
            return _host(ip[source]), _host(ip[destination])
    return None


def _answers_from(tuple_: bytes) -> tuple[int, int]:
    proto = wire.parse_attributes(wire.parse_attributes(tuple_).get(_TUPLE_PROTO, b""))
    number, port = proto.get(_PROTO_NUMBER, b"\0"), proto.get(_PROTO_SOURCE_PORT, b"\0\0")
    return number[0], _PORT.unpack(port)[0]


def _host(raw: bytes) -> Prefix:
    return Prefix.from_bytes(raw, len(raw) * 8)
