"""A segment of a real TCP connection that lies far ahead of the window."""

from __future__ import annotations

import socket
import struct

from tests.kernel.namespaces import Netns
from tests.kernel.packets import tcp_segment

# linux/tcp.h
_REPAIR, _REPAIR_QUEUE, _QUEUE_SEQUENCE = 19, 20, 21
_RECEIVE_QUEUE, _SEND_QUEUE = 1, 2
_OFF_WITHOUT_PROBE = -1
_FIN, _ACK = 0x01, 0x10
_AHEAD = 1 << 28


def send_stray(space: Netns, end: socket.socket, *, fin: bool = False) -> None:
    """Sends it in the name of this end, which no other thread may use meanwhile."""
    (source, port), (target, target_port) = (
        (address.removeprefix("::ffff:"), number)
        for address, number, *_ in (end.getsockname(), end.getpeername())
    )
    sent, received = _numbers(end)
    numbers = (sent + _AHEAD) % (1 << 32), received
    segment = tcp_segment(source, target, (port, target_port), numbers, _ACK | _FIN * fin)
    family = socket.AF_INET6 if ":" in source else socket.AF_INET
    with space.call(lambda: socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP)) as raw:
        raw.bind((source, 0))
        raw.sendto(segment, (target, 0))


def _numbers(end: socket.socket) -> list[int]:
    """The next sequence number of each direction."""
    found = []
    end.setsockopt(socket.IPPROTO_TCP, _REPAIR, 1)
    for queue in (_SEND_QUEUE, _RECEIVE_QUEUE):
        end.setsockopt(socket.IPPROTO_TCP, _REPAIR_QUEUE, queue)
        found += struct.unpack("I", end.getsockopt(socket.IPPROTO_TCP, _QUEUE_SEQUENCE, 4))
    end.setsockopt(socket.IPPROTO_TCP, _REPAIR, _OFF_WITHOUT_PROBE)
    return found
