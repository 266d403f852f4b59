"""One TCP path, as the process that copies datagrams has it."""

from __future__ import annotations

import contextlib
import socket

from weave_gossip.network.tcp_path.trial import Trial

_LARGEST = 65535
# How many datagrams are read before other paths get their turn.
_BATCH = 64
# How many bytes wait here when the network is slower than the pods. All later ones would wait for
# them.
_MOST_UNSENT = 1 << 17
# Python has no name for this option.
_TCP_NOTSENT_LOWAT = 25


class Path:
    """The sockets of a path, and the trials to go back to UDP.

    `local` is a UDP socket on the loopback device, connected to WireGuard. `outside` is one that
    reaches WireGuard of the other node, if UDP is open.
    """

    def __init__(self, connection: socket.socket, local: socket.socket, trial: Trial) -> None:
        """Raises OSError."""
        self.connection = connection
        self.local = local
        host, port = connection.getpeername()[0], local.getpeername()[1]
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, _MOST_UNSENT)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.outside = socket.socket(connection.family, socket.SOCK_DGRAM)
        self.outside.setblocking(False)
        self.outside.connect((host, port))
        self._trial = trial

    def try_udp(self, handshake: bytes, now: float) -> None:
        """WireGuard has sent this message of a handshake. The other node takes only the copy that
        arrives first, so this one must leave before the other."""
        if self._trial.includes(handshake, now):
            _send(self.outside, handshake)

    def receive_by_udp(self) -> bool:
        """Gives WireGuard what came over UDP. Returns whether it shows that UDP passes."""
        is_passed = False
        for _ in range(_BATCH):
            try:
                datagram = self.outside.recv(_LARGEST)
            except BlockingIOError:
                break
            except OSError:
                # An earlier datagram was refused.
                continue
            _send(self.local, datagram)
            is_passed |= self._trial.is_passed(datagram)
        return is_passed

    def close(self) -> None:
        """Closes all sockets."""
        for each in (self.connection, self.local, self.outside):
            each.close()


def _send(target: socket.socket, datagram: bytes) -> None:
    """Datagrams may be lost, so an error is no reason to end."""
    with contextlib.suppress(OSError):
        target.send(datagram)
