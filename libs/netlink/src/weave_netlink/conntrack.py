"""Entries of connection tracking (linux/netfilter/nfnetlink_conntrack.h)."""

from __future__ import annotations

import errno
import functools
import struct
from collections.abc import Callable, Iterable
from itertools import starmap
from typing import NamedTuple

from weave_model.openings import TURNED_LABEL
from weave_netlink import wire
from weave_netlink.wire import Request

_SUBSYSTEM = 1
_UPDATE, _GET, _DELETE = (_SUBSYSTEM << 8 | number for number in range(3))
_FAMILIES = {4: 2, 16: 10}
ORIGINAL, _REPLY, _STATE, _ID, _ZONE, _LABELS, _LABELS_MASK = 1, 2, 4, 12, 18, 22, 23
_STATUS, _SNAT, _TIMEOUT, _MARK, _DNAT = 3, 6, 7, 8, 13
# IPS_SEEN_REPLY, IPS_ASSURED and IPS_CONFIRMED. The kernel sets the other bits itself.
_COPIED_STATUS = 0b1110
_SEEN_REPLY = 0b10
# The attribute of a translated address, by its length.
_NAT_ADDRESS = {4: 1, 16: 4}
# Linux gives clients this port or a higher one, and so do other systems.
FIRST_CLIENT_PORT = 32768
# Most servers have this port or a lower one.
LAST_SERVER_PORT = 9999
# npc's table sets this label if conntrack has missed the start of a connection, and the role of the
# first sender is known. With TCP that is the client, and with other protocols the server.
KNOWN_SENDER_LABEL = 101
_TCP_NUMBER = 6
# The kernel counts packets and bytes only if net.netfilter.nf_conntrack_acct is 1.
_COUNTERS = (9, 10)
ENDS, _PORTS = 1, 2
# The length and the type at the start of a message.
_START = struct.Struct("=IH")
# Family, version and resource.
_NFGENMSG = struct.Struct("=BBH")
_ATTRIBUTES = wire.HEADER.size + _NFGENMSG.size
# The attribute of a source by the length of its address. That of the destination is the next.
SOURCES = {4: 1, 16: 3}
_PROTOCOL, SOURCE_PORT, DESTINATION_PORT = 1, 2, 3
_TCP, _TCP_STATE, _TCP_FLAGS = 1, 1, (4, 5)
# IP_CT_TCP_FLAG_ with SACK_PERM, BE_LIBERAL, DATA_UNACKNOWLEDGED and MAXACK_SET.
_SACK, _LIBERAL, _UNACKNOWLEDGED, _HAS_ACK = 0x02, 0x08, 0x10, 0x20
# Without a handshake the kernel assumes SACK_PERM and BE_LIBERAL, and knows no WINDOW_SCALE.
_PICKED_UP, _PICKED_UP_MASK = 0b1010, 0b1011
# linux/netfilter/nf_conntrack_tcp.h: ESTABLISHED, FIN_WAIT, CLOSE_WAIT; CLOSE; and SYN_SENT.
_OPEN, _CLOSE, _SYN_SENT = (3, 4, 5), 8, 1
# By family: the position of the client's port in the attribute of the original direction. Before it
# are six headers, both addresses, and the protocol with its padding.
_CLIENT_PORT = {family: 28 + 2 * octets for octets, family in _FAMILIES.items()}
# In the attribute of the reply direction, the client's port is the last part.
_CLIENT_PORT_BYTES = 8


class Direction(NamedTuple):
    """The tuple of one direction. Ports are 0 for protocols without them."""

    source: bytes
    destination: bytes
    protocol: int
    source_port: int
    destination_port: int

    @property
    def back(self) -> Direction:
        """The other direction, without NAT."""
        ports = self.destination_port, self.source_port
        return Direction(self.destination, self.source, self.protocol, *ports)


class Entry(NamedTuple):
    """One tracked connection, and all attributes of its message."""

    original: Direction
    reply: Direction
    attributes: dict[int, bytes]


class Ends(NamedTuple):
    """The addresses that open and answer a connection. `port` is 0 for protocols without ports."""

    source: bytes
    destination: bytes
    protocol: int
    port: int
    # The address and port that the source asked for. A Service or a host port leads from there to
    # the destination.
    asked: bytes = b""
    asked_port: int = 0


class Group(NamedTuple):
    """Tracked connections with the same ends, labels and state. Only the client's port differs."""

    ends: Ends
    labels: bytes
    # False for TCP before it is established, and after both ends have closed it.
    is_open: bool
    # For each connection the attributes that identify it in a request.
    handles: list[bytes]
    # The bytes of each connection in both directions. Empty: the kernel does not count them.
    volumes: list[int]
    # The kernel has missed the handshake, so these may be the true ends. None: `ends` are.
    reverse: Ends | None = None
    # A packet of the other end has come.
    is_answered: bool = True


class GroupReader:
    """Reads tracked connections from the datagrams of a dump, or of events, and groups them.

    Thousands of connections may differ only in the port of the client, and their messages have the
    same layout. So only the first message of a group is parsed. From the others, two parts are cut
    out: one that all messages of the group have in common, and one that identifies the connection.

    With `limit`, connections of further groups are only counted.
    """

    def __init__(self, wanted: Callable[[Ends], bool], limit: int | None = None) -> None:
        self._wanted = wanted
        self._limit = limit
        self.left_out = 0
        # By the length of the messages.
        self._layouts: dict[int, _Layout] = {}
        self._groups: dict[tuple[bytes, ...], Group] = {}
        # The number of connections that `take` would return.
        self.count = 0

    def take(self) -> list[Group]:
        """The groups since the last call."""
        groups, self._groups, self.count = self._groups, {}, 0
        return list(groups.values())

    def read(self, datagram: bytes, mentions: Callable[[bytes], object]) -> None:
        """Adds the wanted connections. Reads no message for which `mentions` is false."""
        layouts, groups = self._layouts, self._groups
        offset, end = 0, len(datagram)
        while offset < end:
            length, kind = _START.unpack_from(datagram, offset)
            if kind == _UPDATE:
                layout = layouts.get(length)
                group = groups.get(layout.common(datagram, offset)) if layout else None
                if group is None:
                    message = datagram[offset : offset + length]
                    group = self._new_group(message) if mentions(message) else None
                    layout = layouts.get(length)
                if group is not None and layout is not None:
                    group.handles.append(b"".join(layout.handle(datagram, offset)))
                    if layout.has_counters:
                        group.volumes.append(sum(layout.volume(datagram, offset)))
                    self.count += 1
            offset += (length + 3) & ~3

    def _new_group(self, message: bytes) -> Group | None:
        if len(self._groups) == self._limit:
            self.left_out += 1
            return None
        entry = decode(message[wire.HEADER.size :])
        if entry is None:
            return None
        there, back, found = entry
        asked = there.destination, there.destination_port
        ends = Ends(there.source, back.source, back.protocol, back.source_port, *asked)
        if not self._wanted(ends):
            return None
        layout = self._layouts[len(message)] = _Layout(message)
        state, labels = found.get(_STATE, b""), found.get(_LABELS, b"")
        key, reverse = layout.common(message), None
        is_known = int.from_bytes(labels, "little") >> KNOWN_SENDER_LABEL & 1
        is_turned = int.from_bytes(labels, "little") >> TURNED_LABEL & 1
        if is_turned or (is_known and ends.protocol != _TCP_NUMBER):
            key, ends = (message,), _reversed(ends, there.source_port)
        # Only a client sends to a Service.
        elif _is_picked_up(state) and not is_known and asked == (ends.destination, ends.port):
            # Both ports count, so it is a group of its own.
            key, (ends, reverse) = (message,), _possible_ends(ends, there.source_port)
        group = Group(ends, labels, _is_open(state), [], [], reverse, is_answered(entry))
        return self._groups.setdefault(key, group)


def _reversed(seen: Ends, port: int) -> Ends:
    return Ends(seen.destination, seen.source, seen.protocol, port, seen.source, port)


def _possible_ends(seen: Ends, port: int) -> tuple[Ends, Ends | None]:
    """The kernel has taken the sender of some packet, from `port`, for the client."""
    reverse = _reversed(seen, port)
    low, high = sorted((seen, reverse), key=lambda ends: ends.port)
    is_clear = low.port <= LAST_SERVER_PORT and high.port >= FIRST_CLIENT_PORT
    return (low, None) if is_clear else (seen, reverse)


class _Layout:
    """The positions of all parts in messages with the same attributes of the same lengths."""

    def __init__(self, message: bytes) -> None:
        common, handle, volume = ([f"={_ATTRIBUTES}x"] for _ in range(3))
        client_port = _CLIENT_PORT[message[wire.HEADER.size]]
        offset = _ATTRIBUTES
        while offset + wire.ATTRIBUTE.size <= len(message):
            length, kind = wire.ATTRIBUTE.unpack_from(message, offset)
            size = min((length + 3) & ~3, len(message) - offset)
            # The common part has the headers of all attributes. So messages with equal common parts
            # have the same layout.
            common.append(_common_part(kind & wire.TYPE_MASK, size, client_port))
            is_handle = kind & wire.TYPE_MASK in (ORIGINAL, _ZONE, _ID)
            handle.append(f"{size}s" if is_handle else f"{size}x")
            # The number of bytes is the last part.
            is_counter = kind & wire.TYPE_MASK in _COUNTERS
            volume.append(f"{size - 8}xQ" if is_counter else f"{size}x")
            offset += size
        # Each of these cuts a part out of a message: what the connections of a group have in
        # common, what identifies one connection, and its counters of bytes.
        self.common = struct.Struct("".join(common)).unpack_from
        self.handle = struct.Struct("".join(handle)).unpack_from
        self.volume = struct.Struct("".join(volume).replace("=", "!", 1)).unpack_from
        self.has_counters = "Q" in "".join(volume)


def _common_part(kind: int, size: int, client_port: int) -> str:
    """The format of an attribute, without what differs between the connections of a group."""
    if kind == ORIGINAL and size > client_port:
        rest = size - client_port - _CLIENT_PORT_BYTES
        return f"{client_port}s{_CLIENT_PORT_BYTES}x{rest}s"
    if kind == _REPLY:
        return f"{size - _CLIENT_PORT_BYTES}s{_CLIENT_PORT_BYTES}x"
    if kind in (ORIGINAL, _STATE, _STATUS, _LABELS):
        return f"{size}s"
    return f"{wire.ATTRIBUTE.size}s{size - wire.ATTRIBUTE.size}x"


def dump(address_bytes: int = 0) -> Request:
    """All entries of the family with this address length. 0: of both.

    The kernel can filter entries by address. But for IPv6 it returns the wrong ones (Linux 6.18).
    """
    return Request(_GET, 0, _header(address_bytes), "tracked connections")


def set_labels(groups: Iterable[Group], mask: bytes, labels: bytes) -> list[Request]:
    """Sets the labels in `mask`. Succeeds for connections that no longer exist."""
    wanted = wire.attribute(_LABELS, labels) + wire.attribute(_LABELS_MASK, mask)
    headers = {octets: _header(octets) for octets in _FAMILIES}
    subject, tolerated = "label of a connection", (errno.ENOENT,)
    return [
        Request(_UPDATE, 0, headers[len(ends.source)] + handle + wanted, subject, tolerated)
        for ends, _, _, handles, *_ in groups
        for handle in handles
    ]


def remove_groups(groups: Iterable[Group]) -> list[Request]:
    """Removes their entries. Succeeds for connections that no longer exist."""
    return [
        Request(_DELETE, 0, _header(len(each.ends.source)) + handle, "connection", (errno.ENOENT,))
        for each in groups
        for handle in each.handles
    ]


def get(update: Request) -> Request:
    """Asks for the entry that a request of `set_labels` or `remove` is about."""
    return update._replace(kind=_GET)


def find(either: Direction) -> Request:
    """Asks for the entry of the default zone that has this as one of its directions."""
    return Request(_GET, 0, _header(len(either.source)) + _tuple(ORIGINAL, either), "connection")


def remove_by(either: Direction) -> Request:
    """Removes the entry that `find` would return. Succeeds if there is none."""
    return find(either)._replace(kind=_DELETE, tolerated=(errno.ENOENT,))


def create(there: Direction, labels: bytes, timeout_s: int) -> Request:
    """Creates the entry of a running connection without NAT. Succeeds if there is one."""
    parts = [
        _header(len(there.source)),
        _tuple(ORIGINAL, there),
        _tuple(_REPLY, there.back),
        wire.attribute(_STATUS, _COPIED_STATUS.to_bytes(4, "big")),
        wire.attribute(_TIMEOUT, timeout_s.to_bytes(4, "big")),
        wire.attribute(_LABELS, labels),
    ]
    if there.protocol == _TCP_NUMBER:
        # The entry knows no sequence numbers.
        liberal = (wire.attribute(kind, bytes((_LIBERAL, _LIBERAL))) for kind in _TCP_FLAGS)
        state = wire.attribute(_TCP_STATE, bytes(_OPEN[:1]))
        parts.append(wire.nested(_STATE, wire.nested(_TCP, state, *liberal)))
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return Request(_UPDATE, flags, b"".join(parts), "forgotten connection", (errno.EEXIST,))


def announce(there: Direction, timeout_s: int) -> Request:
    """Creates the entry of a TCP connection without NAT that is about to begin."""
    parts = [
        _header(len(there.source)),
        _tuple(ORIGINAL, there),
        _tuple(_REPLY, there.back),
        wire.attribute(_TIMEOUT, timeout_s.to_bytes(4, "big")),
        wire.nested(_STATE, wire.nested(_TCP, wire.attribute(_TCP_STATE, bytes([_SYN_SENT])))),
    ]
    return Request(_UPDATE, wire.NLM_F_CREATE | wire.NLM_F_EXCL, b"".join(parts), "connection")


def _tuple(kind: int, either: Direction) -> bytes:
    octets = len(either.source)
    addresses = enumerate((either.source, either.destination), SOURCES[octets])
    ports = wire.nested(
        _PORTS,
        wire.attribute(_PROTOCOL, bytes([either.protocol])),
        wire.u16_big_endian(SOURCE_PORT, either.source_port),
        wire.u16_big_endian(DESTINATION_PORT, either.destination_port),
    )
    return wire.nested(kind, wire.nested(ENDS, *starmap(wire.attribute, addresses)), ports)


def get_first(group: Group) -> Request:
    """Asks for the first entry of a group."""
    return Request(_GET, 0, _header(len(group.ends.source)) + group.handles[0], "connection")


def is_answered(entry: Entry) -> bool:
    """Whether a packet of the other end has come."""
    return bool(int.from_bytes(entry.attributes.get(_STATUS, b""), "big") & _SEEN_REPLY)


def replace_with_labels(entry: Entry, labels: bytes) -> list[Request]:
    """Removes an entry, and creates it again with labels. Its counters begin at 0."""
    there, back, found = entry
    octets, subject = len(there.source), "copy of a connection"
    # The kernel changes the addresses of the reply direction itself when it sets NAT up.
    addresses = enumerate((there.destination, there.source), SOURCES[octets])
    others = (each for each in wire.split_attributes(found[_REPLY]) if each[0] != ENDS)
    reply = (
        wire.nested(ENDS, *starmap(wire.attribute, addresses)),
        *starmap(wire.attribute, others),
    )
    status = int.from_bytes(found[_STATUS], "big") & _COPIED_STATUS
    parts = [
        _header(octets),
        wire.nested(ORIGINAL, found[ORIGINAL]),
        wire.nested(_REPLY, *reply),
        wire.attribute(_STATUS, status.to_bytes(4, "big")),
        wire.attribute(_LABELS, labels),
        *(wire.attribute(kind, found[kind]) for kind in (_ZONE, _TIMEOUT, _MARK) if kind in found),
    ]
    for kind, before, after in (
        (_SNAT, there.source, back.destination),
        (_DNAT, there.destination, back.source),
    ):
        if before != after:
            parts.append(wire.nested(kind, wire.attribute(_NAT_ADDRESS[octets], after)))
    if _STATE in found:
        parts.append(wire.nested(_STATE, _copied_state(found[_STATE])))
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return [remove(entry, subject), Request(_UPDATE, flags, b"".join(parts), subject)]


def _copied_state(state: bytes) -> bytes:
    """A copy knows no sequence numbers, so it is liberal."""
    if not (tcp := _tcp(state)):
        return state
    tcp |= {kind: bytes((tcp[kind][0] | _LIBERAL, _PICKED_UP_MASK)) for kind in _TCP_FLAGS}
    return wire.nested(_TCP, *starmap(wire.attribute, tcp.items()))


def decode(payload: bytes) -> Entry | None:
    """The entry in the payload of a message. None: it has no readable addresses."""
    found = wire.parse_attributes(payload, _NFGENMSG.size)
    original, reply = _direction(found.get(ORIGINAL, b"")), _direction(found.get(_REPLY, b""))
    return Entry(original, reply, found) if original and reply else None


def remove(entry: Entry, subject: object) -> Request:
    """Removes one entry. Succeeds if the entry has ended, even if another one has replaced it."""
    return Request(_DELETE, 0, _naming(entry), subject, (errno.ENOENT,))


def loosen(entry: Entry, subject: object) -> Request:
    """Lets a TCP connection pass whatever its sequence numbers are. Succeeds if it has ended."""
    # With SACK, an entry without window scaling would now look as if it had missed the handshake.
    kept = _SACK if _is_picked_up(entry.attributes.get(_STATE, b"")) else 0
    return _set_flags(entry, subject, _LIBERAL | kept, _LIBERAL | _SACK)


def forget_sequences(entry: Entry, subject: object) -> Request:
    """Clears a TCP entry's unacknowledged data and its latest acknowledgement, which decide about
    its timeout and about resets. Succeeds if it has ended."""
    return _set_flags(entry, subject, 0, _UNACKNOWLEDGED | _HAS_ACK)


def set_timeout(entry: Entry, seconds: int) -> Request:
    """Holds until the next packet. Succeeds if the entry has ended, or has a fixed timeout."""
    payload = _naming(entry) + wire.attribute(_TIMEOUT, seconds.to_bytes(4, "big"))
    tolerated = errno.ENOENT, errno.ETIME, errno.EPERM
    return Request(_UPDATE, 0, payload, "timeout of a connection", tolerated)


def close(entry: Entry, seconds: int) -> Request:
    """Gives a TCP entry the state after a reset, and this timeout."""
    request = set_timeout(entry, seconds)
    state = wire.nested(_STATE, wire.nested(_TCP, wire.attribute(_TCP_STATE, bytes([_CLOSE]))))
    return request._replace(payload=request.payload + state)


def _set_flags(entry: Entry, subject: object, value: int, mask: int) -> Request:
    flags = (wire.attribute(kind, bytes((value, mask))) for kind in _TCP_FLAGS)
    state = wire.nested(_STATE, wire.nested(_TCP, *flags))
    return Request(_UPDATE, 0, _naming(entry) + state, subject, (errno.ENOENT,))


def _naming(entry: Entry) -> bytes:
    found = entry.attributes
    # Without the tuple the kernel would remove all entries.
    parts = [_header(len(entry.original.source)), wire.nested(ORIGINAL, found[ORIGINAL])]
    parts += (wire.attribute(kind, found[kind]) for kind in (_ZONE, _ID) if kind in found)
    return b"".join(parts)


def _direction(payload: bytes) -> Direction | None:
    parts = wire.parse_attributes(payload)
    ends = wire.parse_attributes(parts.get(ENDS, b""))
    ports = wire.parse_attributes(parts.get(_PORTS, b""))
    for source in SOURCES.values():
        if source in ends and source + 1 in ends:
            return Direction(
                ends[source],
                ends[source + 1],
                ports.get(_PROTOCOL, b"\0")[0],
                _port(ports.get(SOURCE_PORT)),
                _port(ports.get(DESTINATION_PORT)),
            )
    return None


def _port(payload: bytes | None) -> int:
    return int.from_bytes(payload or b"", "big")


@functools.lru_cache(maxsize=256)
def _is_open(state: bytes) -> bool:
    tcp = _tcp(state)
    return _TCP_STATE not in tcp or tcp[_TCP_STATE][0] in _OPEN


def _is_picked_up(state: bytes) -> bool:
    tcp = _tcp(state)
    return all(tcp.get(kind, b"\0")[0] & _PICKED_UP_MASK == _PICKED_UP for kind in _TCP_FLAGS)


def _tcp(state: bytes) -> dict[int, bytes]:
    return wire.parse_attributes(wire.parse_attributes(state).get(_TCP, b""))


def _header(address_bytes: int) -> bytes:
    return _NFGENMSG.pack(_FAMILIES[address_bytes] if address_bytes else 0, 0, 0)
