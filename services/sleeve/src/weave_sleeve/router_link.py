"""The connection to the router, which opens the TUN device and the socket, and names the peers.

Each process can give the descriptors of a device to the other one. So either may start again while
the other one keeps them, and no packet is lost. There is one connection for each device.

    process -> router   "new", or "running" with the descriptors and a line with all peers;
                        then a line whenever peers have changed
    router -> process   a line with the whole setup for each change; after "new" the first one has
                        the descriptors

A process that must end opens a further connection with "leaving". The router answers "stay" if no
other process waits for its devices.

The lines are those of `weave_model.wireguard`.
"""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Iterator
from dataclasses import astuple, dataclass

from weave_model.wireguard import WireGuardSetup, WireGuardState, decode_setup, encode_state

_CHUNK = 65536
# The router reads at once. This process has other work if it does not.
_PATIENCE_S = 1.0


@dataclass(frozen=True, slots=True)
class Descriptors:
    """What outlives a process: TUN device, UDP socket, and memory for the table of sessions."""

    tun: int
    udp: int
    table: int


class RouterLink:
    """Reads what the router says. Use it with `select`."""

    def __init__(self, path: str, held: Descriptors | None = None) -> None:
        """`held`: the device that this process has. None: it asks for one. Raises OSError if the
        router is down."""
        self.descriptors = held
        self._unread = b""
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.settimeout(_PATIENCE_S)
        try:
            self._socket.connect(path)
            if held is None:
                self._socket.sendall(b"new\n")
            else:
                socket.send_fds(self._socket, [b"running\n"], astuple(held))
        except OSError:
            self._socket.close()
            raise

    def tell(self, state: WireGuardState) -> None:
        """Tells the router about peers. Raises OSError."""
        self._socket.sendall(encode_state(state))

    def fileno(self) -> int:
        """For `select`."""
        return self._socket.fileno()

    def close(self) -> None:
        """Ends the connection. The descriptors stay open."""
        self._socket.close()

    def refuse(self) -> None:
        """Ends the connection, and closes the descriptors that came over it."""
        self.close()
        if self.descriptors is not None:
            for descriptor in astuple(self.descriptors):
                os.close(descriptor)

    def wait(self) -> Iterator[WireGuardSetup]:
        """Like `read`, and waits for any time."""
        poll = select.poll()
        poll.register(self, select.POLLIN)
        poll.poll()
        return self.read()

    def read(self) -> Iterator[WireGuardSetup]:
        """The setups that have come. Raises ConnectionError at the end of the connection, and
        ValueError for a setup that makes no sense."""
        content, descriptors, _, _ = socket.recv_fds(self._socket, _CHUNK, 3)
        if len(descriptors) == 3 and self.descriptors is None:
            self.descriptors = Descriptors(*descriptors)
        else:
            for descriptor in descriptors:
                os.close(descriptor)
        if not content:
            raise ConnectionResetError("the router has closed the connection")
        *lines, self._unread = (self._unread + content).split(b"\n")
        yield from map(decode_setup, lines)


def must_stay(path: str) -> bool:
    """Whether no other process would get the devices of this one."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as line:
            line.settimeout(_PATIENCE_S)
            line.connect(path)
            line.sendall(b"leaving\n")
            return line.recv(_CHUNK) == b"stay\n"
    except OSError:
        return True
