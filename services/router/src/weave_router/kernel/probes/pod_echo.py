"""Probes that take the way of a pod's packets, for hosts that refuse ICMP between tunnel ends.

A pod of the router sends a datagram to an address behind a peer. The datagram may make only two
hops: to this node and to the peer. The peer's kernel does not forward it and answers with an ICMP
error, as for `traceroute`. The datagram passes no input or output chain of a host. Firewalls accept
errors about known connections.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from weave_model.prefix import Family, format_address
from weave_router.core.paths.prober import Target
from weave_router.kernel.pods import namespace
from weave_router.kernel.pods.namespace import OpenedNamespace

_HOPS = 2
# The port of traceroute. No service listens there, and no pod gets the datagram.
_PORT = 33434
_TOKEN_BYTES = 8
_UDP_HEADER_BYTES = 8
_RECEIVE_BYTES = 1 << 11
_CONTROL_BYTES = 512
# linux/in.h and linux/in6.h. The socket module does not have them.
_PMTUDISC_PROBE = 3


@dataclass(frozen=True, slots=True)
class _Protocol:
    """The differences between the families. `offender`: the position of an error's sender in struct
    sock_extended_err and the following socket address."""

    domain: int
    level: int
    ttl: int
    receive_errors: int
    mtu_discover: int
    header_bytes: int
    offender: slice


_PROTOCOLS = {
    Family.IPV4: _Protocol(socket.AF_INET, socket.IPPROTO_IP, 2, 11, 10, 20, slice(20, 24)),
    Family.IPV6: _Protocol(socket.AF_INET6, socket.IPPROTO_IPV6, 16, 25, 23, 40, slice(24, 40)),
}


class PodEcho:
    """See `probing.Echo`. The descriptor stays the same when the pod is replaced."""

    def __init__(self) -> None:
        self._poll = select.epoll()
        self._sockets: dict[Family, socket.socket] = {}

    def enter(self, sandbox: OpenedNamespace) -> None:
        """Sends from this sandbox from now on. Raises OSError."""
        self.leave()
        made = {}
        for family, protocol in _PROTOCOLS.items():
            with contextlib.suppress(OSError):
                made[family] = namespace.run_inside(sandbox, _opener(protocol))
                self._poll.register(made[family], select.EPOLLIN)
        self._sockets = made

    def leave(self) -> None:
        """Closes the sockets in the sandbox. Idempotent."""
        sockets, self._sockets = self._sockets, {}
        for each in sockets.values():
            each.close()

    def fileno(self) -> int:
        """Readable when errors have arrived."""
        return self._poll.fileno()

    def close(self) -> None:
        """Closes everything. Idempotent."""
        self.leave()
        self._poll.close()

    def send(self, target: Target, size: int, token: int) -> None:
        """Sends one packet of `size` bytes to the address behind the target. Raises OSError."""
        beyond = target.beyond
        mouth = self._sockets.get(target.address.family)
        if mouth is None or beyond is None:
            raise OSError("no pod to send from")
        message = payload(target, token)
        header_bytes = _PROTOCOLS[beyond.family].header_bytes + _UDP_HEADER_BYTES
        message += bytes(max(0, size - header_bytes - len(message)))
        mouth.sendto(message, (format_address(beyond.family, beyond.address), _PORT))

    def received(self) -> Iterator[int]:
        """The tokens of all probes that reached their peers."""
        for family, mouth in self._sockets.items():
            yield from answered(mouth, family)


def _opener(protocol: _Protocol) -> Callable[[], socket.socket]:
    def made() -> socket.socket:
        mouth = socket.socket(protocol.domain, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
        mouth.setblocking(False)
        mouth.setsockopt(protocol.level, protocol.ttl, _HOPS)
        mouth.setsockopt(protocol.level, protocol.receive_errors, 1)
        mouth.setsockopt(protocol.level, protocol.mtu_discover, _PMTUDISC_PROBE)
        return mouth

    return made


def payload(target: Target, token: int) -> bytes:
    """A probe for `answered`. The answer must come from the peer itself, not from a relay."""
    return token.to_bytes(_TOKEN_BYTES, "big") + target.address.to_bytes()


def answered(mouth: socket.socket, family: Family) -> Iterator[int]:
    """The tokens in the errors that wait in a socket."""
    protocol = _PROTOCOLS[family]
    flags = socket.MSG_ERRQUEUE | socket.MSG_DONTWAIT
    while True:
        try:
            message, control, _, _ = mouth.recvmsg(_RECEIVE_BYTES, _CONTROL_BYTES, flags)
        except OSError:
            return
        offender = control[0][2][protocol.offender] if control else b""
        end = _TOKEN_BYTES + len(offender)
        if offender and message[_TOKEN_BYTES:end] == offender:
            yield int.from_bytes(message[:_TOKEN_BYTES], "big")
