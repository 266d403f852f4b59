"""Reads the packets that policies dropped from the kernel's log
(linux/netfilter/nfnetlink_log.h)."""

from __future__ import annotations

import errno
import socket
import struct
from dataclasses import dataclass

from weave_model.prefix import Prefix
from weave_netlink import wire
from weave_netlink.buffers import set_buffer
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError
from weave_netlink.wire import Message, Request
from weave_npc.core.enforcement.compiler import STAGED
from weave_npc.core.policies.policy import Direction
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.base import LOG_GROUP
from weave_npc.kernel.expressions import PROTOCOLS

_SUBSYSTEM = 4
_PACKET, _CONFIG = _SUBSYSTEM << 8, _SUBSYSTEM << 8 | 1
_COMMAND, _MODE, _TIMEOUT = 1, 2, 4
_BIND, _COPY_PACKET = 1, 2
_PAYLOAD, _PREFIX = 9, 10
# The kernel gathers messages for this long, in hundredths of a second.
_GATHER = 10
_COPIED_BYTES = 96
_BUFFER_BYTES = 4 << 20
_READ_BYTES = 1 << 17
_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}


@dataclass(frozen=True, slots=True)
class Drop:
    """The first packet of a connection that policies of one direction blocked.

    Without a direction it was not blocked, but staged policies watch it.
    """

    direction: Direction | None
    flow: Flow


class DropLog:
    """Listens in the network namespace of the thread that created it. Never blocks."""

    def __init__(self) -> None:
        """Raises NetlinkError if another program already listens."""
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        try:
            set_buffer(self._socket, socket.SO_RCVBUF, _BUFFER_BYTES)
            self._socket.bind((0, 0))
            self._configure(wire.u8(_COMMAND, _BIND))
            copied = struct.pack(">IBx", _COPIED_BYTES, _COPY_PACKET)
            self._configure(wire.attribute(_MODE, copied))
            self._configure(wire.attribute(_TIMEOUT, struct.pack(">I", _GATHER)))
        except BaseException:
            self._socket.close()
            raise
        self._socket.setblocking(False)

    def fileno(self) -> int:
        """The file descriptor, to wait for drops."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()

    def read(self) -> list[Drop]:
        """The drops that have arrived. The kernel counts those that were lost on the way."""
        try:
            datagram = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        except OSError as error:
            if error.errno == errno.ENOBUFS:
                return []
            raise
        found = map(decode, wire.split_messages(datagram))
        return [drop for drop in found if drop is not None]

    def _configure(self, attribute: bytes) -> None:
        payload = struct.pack(">BBH", 0, 0, LOG_GROUP) + attribute
        request = Request(_CONFIG, 0, payload, "log of dropped packets")
        self._socket.send(wire.frame(request, 1, wire.NLM_F_ACK))
        for message in wire.split_messages(self._socket.recv(_READ_BYTES)):
            if message.kind == wire.NLMSG_ERROR and (code := -wire.read_s32(message.payload)):
                raise NetlinkError(code, request.subject, "")


def decode(message: Message) -> Drop | None:
    """One packet; None for one that cannot be read."""
    if message.kind != _PACKET:
        return None
    attributes = wire.parse_attributes(message.payload, 4)
    flow = flow_of(attributes.get(_PAYLOAD, b""))
    prefix = wire.read_text(attributes.get(_PREFIX, b""))
    if flow is None or prefix not in {STAGED, *Direction}:
        return None
    return Drop(None if prefix == STAGED else Direction(prefix), flow)


def flow_of(packet: bytes) -> Flow | None:
    """The connection that a packet opens. None: the IP header is incomplete."""
    try:
        if packet[0] >> 4 == 4:
            number, start, ends = packet[9], (packet[0] & 15) * 4, packet[12:20]
        else:
            number, start, ends = packet[6], 40, packet[8:40]
        half = len(ends) // 2
        source, destination = (
            Prefix.from_bytes(end, half * 8) for end in (ends[:half], ends[half:])
        )
        protocol = _PROTOCOL_NAMES.get(number)
        if protocol is None:
            return Flow(source, destination)
        (port,) = struct.unpack_from(">H", packet, start + 2)
    except (IndexError, ValueError, struct.error):
        return None
    return Flow(source, destination, protocol, port)
