"""Probes of a direct path with UDP and TCP (`core.rules.direct_probes`).

Like echo requests, they go to the overlay address of the peer as if that were on the link.
"""

from __future__ import annotations

import contextlib
import select
import socket
import struct
import time
from collections.abc import Iterator

from weave_model.prefix import Family, Prefix, format_address
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.core.paths.prober import Target
from weave_router.core.rules import direct_probes, ruleset
from weave_router.kernel.firewall import objects
from weave_router.kernel.probes import pod_echo

# linux/in.h, and struct in_pktinfo: device and source address.
_IP_PKTINFO, _IP_RECVERR = 8, 11
_PKTINFO = struct.Struct("=I4s4x")
# An element of `direct_probes.ANSWERS`.
_ANSWER = struct.Struct("!4sH2x")
_READ_S, _FORGET_S = 0.2, 5.0


class DatagramEcho:
    """See `driver.Echo`. The answer is an ICMP error of the peer."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        # uvloop forgets a socket that has reported an error.
        self._poll = select.epoll()
        self._poll.register(self._socket, select.EPOLLIN)

    def fileno(self) -> int:
        """Readable when errors have arrived."""
        return self._poll.fileno()

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        self._poll.close()
        self._socket.close()

    def send(self, target: Target, size: int, token: int) -> None:  # noqa: ARG002
        """Sends a small datagram. Raises OSError."""
        assert target.source is not None
        way = _PKTINFO.pack(socket.if_nametoindex(target.link), target.source.to_bytes())
        # The error about the previous probe would fail this call.
        self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        self._socket.sendmsg(
            [pod_echo.payload(target, token)],
            [(socket.IPPROTO_IP, _IP_PKTINFO, way)],
            socket.MSG_DONTROUTE,
            (_text(target.address), direct_probes.PORT),
        )

    def received(self) -> Iterator[int]:
        """The tokens of all probes that reached their peers."""
        # Nobody should send to this socket, but a datagram would keep it readable.
        with contextlib.suppress(OSError):
            self._socket.recv(1)
        return pod_echo.answered(self._socket, Family.IPV4)


class SynEcho:
    """See `driver.Echo`. A rule notes the answers, so they wait until the driver asks for them."""

    def __init__(self) -> None:
        self._netlink = NetlinkSocket(NETLINK_NETFILTER)
        self._idle = select.epoll()
        # The token and the time of each probe, by its answer.
        self._sent: dict[bytes, tuple[int, float]] = {}
        self._read_at = 0.0

    def fileno(self) -> int:
        """Never readable."""
        return self._idle.fileno()

    def close(self) -> None:
        """Closes the sockets. Idempotent."""
        self._idle.close()
        self._netlink.close()

    def send(self, target: Target, size: int, token: int) -> None:  # noqa: ARG002
        """Sends the first packet of a connection. Raises OSError."""
        assert target.source is not None
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as mouth:
            mouth.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, target.link.encode())
            mouth.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
            mouth.bind((_text(target.source), 0))
            answer = _ANSWER.pack(target.address.to_bytes(), mouth.getsockname()[1])
            self._sent[answer] = token, time.monotonic()
            mouth.connect_ex((_text(target.address), direct_probes.PORT))

    def received(self) -> list[int]:
        """The tokens of the probes that their peers have refused."""
        now = time.monotonic()
        if not self._sent or now < self._read_at:
            return []
        self._read_at = now + _READ_S
        family, table = ruleset.TABLE.split()
        try:
            answers = objects.elements(self._netlink, family, table, direct_probes.ANSWERS)
        except OSError:
            return []
        tokens = [self._sent.pop(answer)[0] for answer in answers if answer in self._sent]
        self._sent = {key: sent for key, sent in self._sent.items() if now - sent[1] < _FORGET_S}
        return tokens


def _text(address: Prefix) -> str:
    return format_address(address.family, address.address)
