"""What gossip and the process that copies datagrams tell each other: one message for each thing."""

from __future__ import annotations

import enum
import marshal
import socket
import struct
from typing import NamedTuple

_EVENT = struct.Struct("!QB")
_LARGEST, _LONGEST_EVENT = 1 << 18, 256


class Event(enum.IntEnum):
    """What happened to a path."""

    ENDED = 1
    # UDP would carry its datagrams, too.
    UDP_PASSES = 2
    # It carries datagrams from now on.
    OPENED = 3


class Report(NamedTuple):
    """An event of a path. `failure`: why TLS has ended it."""

    number: int
    event: Event
    failure: str = ""


class Tls(NamedTuple):
    """The TLS of a path. `authority` and `chain` are those of Credentials. `peer`: the name that
    the certificate of the other node must have."""

    authority: str
    chain: str
    peer: str
    is_dialler: bool

    def __repr__(self) -> str:
        """Leaves out the private key."""
        return f"Tls(peer={self.peer!r})"


class Order(NamedTuple):
    """Begins or ends a path. `began`: the first bytes of the other node."""

    number: int
    began: bytes = b""
    # The other node cannot send to this one over UDP, except in answer.
    is_behind_nat: bool = False
    is_end: bool = False
    # None only with `is_end`.
    tls: Tls | None = None


def write_order(orders: socket.socket, order: Order, connection: int, local: int) -> None:
    """Gives a path to the process, with the descriptors of its sockets. Raises OSError."""
    socket.send_fds(orders, [_encode(order)], [connection, local])


def write_end(orders: socket.socket, number: int) -> None:
    """Tells the process to end a path. Raises OSError."""
    orders.send(_encode(Order(number, is_end=True)))


def _encode(order: Order) -> bytes:
    """Both processes run the same interpreter."""
    return marshal.dumps((order[:-1], order.tls and tuple(order.tls)))


def read_order(orders: socket.socket) -> tuple[Order, list[socket.socket]]:
    """The next order and its sockets: the connection and the local one. Raises EOFError after the
    end of gossip."""
    content, descriptors, _, _ = socket.recv_fds(orders, _LARGEST, 2)
    if not content:
        raise EOFError
    fields, tls = marshal.loads(content)  # noqa: S302 - only gossip has the other end
    sockets = [socket.socket(fileno=each) for each in descriptors]
    return Order(*fields)._replace(tls=tls and Tls(*tls)), sockets


def write_event(orders: socket.socket, number: int, event: Event, failure: str = "") -> None:
    """Tells gossip what happened to a path. Raises OSError."""
    orders.send(_EVENT.pack(number, event) + failure.encode())


def read_event(orders: socket.socket) -> Report:
    """The next event. Raises EOFError after the end of the process."""
    content = orders.recv(_LONGEST_EVENT)
    if not content:
        raise EOFError
    number, event = _EVENT.unpack_from(content)
    return Report(number, Event(event), content[_EVENT.size :].decode())
