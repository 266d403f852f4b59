"""Takes the answers that `answer_rules` holds, and lets them go
(linux/netfilter/nfnetlink_queue.h)."""

from __future__ import annotations

import errno
import socket
import struct
from contextlib import ExitStack, suppress
from typing import NamedTuple

from weave_model.prefix import Family, format_address
from weave_netlink import wire
from weave_netlink.buffers import set_buffer
from weave_netlink.socket import NETLINK_NETFILTER
from weave_netlink.wire import Request
from weave_npc.core.names.packets import Packet
from weave_npc.kernel.answer_rules import READ, RENEWAL

_SUBSYSTEM = 3
_PACKET, _VERDICT, _CONFIG = (_SUBSYSTEM << 8 | kind for kind in range(3))
_COMMAND, _PARAMETERS, _LENGTH, _MASK, _FLAGS = 1, 2, 3, 4, 5
_BIND, _COPY_PACKET, _FAIL_OPEN = 1, 2, 1
_DROP, _ACCEPT = 0, 1
_PACKET_HEADER, _VERDICT_HEADER, _MARK, _PAYLOAD = 1, 2, 3, 10
# The buffer is full before the queue is, because only that is reported.
_BUFFER_BYTES, _QUEUE_LENGTH = 4 << 20, 1 << 20
# The default buffer of a socket has room for 160 answers of a few hundred bytes.
_SHORT_LENGTH = 150
_READ_BYTES = 1 << 17
# An error repeats the verdict, with its queue and its packet.
_REFUSED = struct.Struct(">22xH8xI")
_FAMILIES = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}


class Ticket(NamedTuple):
    """A queue, and the number of a packet in it."""

    queue: int
    number: int


class Held(NamedTuple):
    """A packet that waits, from its IP header on."""

    ticket: Ticket
    data: bytes


class Lost(NamedTuple):
    """The kernel had dropped this packet before it was released."""

    ticket: Ticket


class Overflow(NamedTuple):
    """Packets have passed unread, after those that are still to be read."""


class AnswerQueue:
    """Listens in the network namespace of the thread that created it. Never blocks."""

    def __init__(self, number: int) -> None:
        """Takes this queue and the next one. Raises OSError with the reason why it cannot."""
        # What `read` has not returned yet.
        self._early: list[bytes] = []
        with ExitStack() as stack:
            self._socket = stack.enter_context(
                socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
            )
            self._lease = stack.enter_context(_sender(Family.IPV4, RENEWAL))
            self._lease.bind(("127.0.0.1", 0))
            self._lease.connect(self._lease.getsockname())
            set_buffer(self._socket, socket.SO_RCVBUF, _BUFFER_BYTES)
            self._bind(number, _QUEUE_LENGTH)
            self._bind(number + 1, _SHORT_LENGTH)
            self._socket.setblocking(False)
            self._sockets = stack.pop_all()

    def fileno(self) -> int:
        """The file descriptor, to wait for packets."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the queue. The kernel drops the packets that still wait."""
        self._sockets.close()

    def read(self) -> list[Held | Lost | Overflow] | None:
        """The next news. None: there is none."""
        try:
            datagram = self._early.pop(0) if self._early else self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return None
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            return [Overflow()]
        found: list[Held | Lost | Overflow] = []
        for message in wire.split_messages(datagram):
            if message.kind == _PACKET:
                attributes = wire.parse_attributes(message.payload, 4)
                number = int.from_bytes(attributes[_PACKET_HEADER][:4], "big")
                ticket = Ticket(int.from_bytes(message.payload[2:4], "big"), number)
                found.append(Held(ticket, attributes.get(_PAYLOAD, b"")))
            elif message.kind == wire.NLMSG_ERROR and wire.read_s32(message.payload):
                found.append(Lost(Ticket(*_REFUSED.unpack_from(message.payload))))
        return found

    def release(self, ticket: Ticket) -> None:
        """Lets a packet go on. If it is gone, `read` reports that before it returns None."""
        self._decide(ticket, _ACCEPT)

    def drop(self, ticket: Ticket) -> None:
        """Frees the place of a packet. A later `release` finds it gone."""
        self._decide(ticket, _DROP)

    def renew(self) -> None:
        """Renews the lease. Raises OSError."""
        with suppress(BlockingIOError):
            while True:
                self._lease.recv(1)
        self._lease.send(b"")

    def _decide(self, ticket: Ticket, code: int) -> None:
        verdict = wire.attribute(_VERDICT_HEADER, struct.pack(">II", code, ticket.number))
        verdict += wire.attribute(_MARK, struct.pack(">I", READ))
        self._socket.send(wire.frame(Request(_VERDICT, 0, _header(ticket.queue) + verdict), 0, 0))

    def _bind(self, number: int, length: int) -> None:
        attributes = (
            wire.attribute(_COMMAND, struct.pack(">BxH", _BIND, 0)),
            wire.attribute(_PARAMETERS, struct.pack(">IB", 0xFFFF, _COPY_PACKET)),
            *(
                wire.attribute(kind, struct.pack(">I", value))
                for kind, value in ((_LENGTH, length), (_MASK, 1), (_FLAGS, _FAIL_OPEN))
            ),
        )
        request = Request(_CONFIG, 0, _header(number) + b"".join(attributes))
        self._socket.send(wire.frame(request, 0, wire.NLM_F_ACK))
        # The lease of an earlier run may bring packets first.
        while True:
            datagram = self._socket.recv(_READ_BYTES)
            first = next(wire.split_messages(datagram))
            if first.kind == wire.NLMSG_ERROR:
                break
            self._early.append(datagram)
        code = -wire.read_s32(first.payload)
        if code in (errno.EPERM, errno.EBUSY):
            raise OSError(f"another program has NFQUEUE {number}; set WEAVE_NAME_QUEUE")
        if code:
            reason = errno.errorcode.get(code, code)
            raise OSError(f"the kernel needs CONFIG_NETFILTER_NETLINK_QUEUE ({reason})")


def send_again(packet: Packet, resolver_index: int) -> None:
    """Sends a lost UDP answer to its pod, as if from this one of the resolvers. Raises OSError."""
    family = packet.pod.family
    with _sender(family, RENEWAL + 1 + resolver_index) as sender:
        sender.sendto(packet.payload, (format_address(family, packet.pod.address), packet.port))


def _header(queue: int) -> bytes:
    return struct.pack(">BBH", 0, 0, queue)


def _sender(family: Family, priority: int) -> socket.socket:
    sender = socket.socket(_FAMILIES[family], socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
    except OSError:
        sender.close()
        raise
    return sender
