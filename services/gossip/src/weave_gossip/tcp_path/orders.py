"""What gossip and the process that copies datagrams tell each other: one message for each thing."""

from __future__ import annotations

import enum
import socket
import struct
from typing import NamedTuple

_ORDER = struct.Struct("!Q??")
_EVENT = struct.Struct("!QB")
_LARGEST = 1 << 18


class Event(enum.IntEnum):
    """What happened to a path."""

    ENDED = 1
    # UDP would carry its datagrams, too.
    UDP_PASSES = 2


class Order(NamedTuple):
    """Begins or ends a path. `began`: the first bytes of the other node."""

    number: int
    began: bytes = b""
    # The other node cannot send to this one over UDP, except in answer.
    is_behind_nat: bool = False
    is_end: bool = False


def write_order(orders: socket.socket, order: Order, connection: int, local: int) -> None:
    """Gives a path to the process, with the descriptors of its sockets. Raises OSError."""
    header = _ORDER.pack(order.number, order.is_behind_nat, order.is_end)
    socket.send_fds(orders, [header, order.began], [connection, local])


def write_end(orders: socket.socket, number: int) -> None:
    """Tells the process to end a path. Raises OSError."""
    orders.send(_ORDER.pack(number, False, True))


def read_order(orders: socket.socket) -> tuple[Order, list[socket.socket]]:
    """The next order and its sockets: the connection and the local one. Raises EOFError after the
    end of gossip."""
    content, descriptors, _, _ = socket.recv_fds(orders, _LARGEST, 2)
    if not content:
        raise EOFError
    number, is_behind_nat, is_end = _ORDER.unpack_from(content)
    sockets = [socket.socket(fileno=each) for each in descriptors]
    return Order(number, content[_ORDER.size :], is_behind_nat, is_end), sockets


def write_event(orders: socket.socket, number: int, event: Event) -> None:
    """Tells gossip what happened to a path. Raises OSError."""
    orders.send(_EVENT.pack(number, event))


def read_event(orders: socket.socket) -> tuple[int, Event]:
    """The next event. Raises EOFError after the end of the process."""
    content = orders.recv(_EVENT.size)
    if not content:
        raise EOFError
    number, event = _EVENT.unpack(content)
    return number, Event(event)
