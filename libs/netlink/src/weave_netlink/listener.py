"""A netlink socket that receives events and never blocks."""

from __future__ import annotations

import errno
import socket

from weave_netlink import wire
from weave_netlink.buffers import set_buffer
from weave_netlink.wire import Message

# 10,000 route events at once need about 4 MB of kernel memory. After a loss of events the caller
# compares everything.
_BUFFER_BYTES = 4 << 20
_READ_BYTES = 65536
# How many datagrams one turn of the event loop reads at most.
_READS_PER_TURN = 256


class Overrun(Exception):
    """Events were lost, so anything may have changed."""


class Listener:
    """Events of some multicast groups, in the network namespace of the creating thread.

    `buffer_bytes` 0: the host's default.
    """

    def __init__(self, protocol: int, groups: int, buffer_bytes: int = _BUFFER_BYTES) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        self._socket = socket.socket(socket.AF_NETLINK, kind, protocol)
        if buffer_bytes:
            set_buffer(self._socket, socket.SO_RCVBUF, buffer_bytes)
        self._socket.bind((0, groups))
        # Whether the last read emptied the socket.
        self.is_drained = True

    def fileno(self) -> int:
        """The file descriptor, to wait for events."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        self._socket.close()

    def read(self) -> list[Message]:
        """The events that have arrived. Raises Overrun when some were lost."""
        return [message for data in self.datagrams() for message in wire.split_messages(data)]

    def datagrams(self) -> list[bytes]:
        """Like `read`, for callers that read the messages faster."""
        found: list[bytes] = []
        self.is_drained = False
        for _ in range(_READS_PER_TURN):
            try:
                found.append(self._socket.recv(_READ_BYTES))
            except BlockingIOError:
                self.is_drained = True
                break
            except OSError as error:
                if error.errno == errno.ENOBUFS:
                    raise Overrun from error
                raise
        return found
