"""Begins connections like the programs of a sandbox, and says what comes back."""

from __future__ import annotations

import enum
import errno
import select
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.rules.packet_trace import Endpoint
from weave_router.kernel import sysctl
from weave_router.kernel.probes import echo

_DOMAINS = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}
# linux/in.h: the kernel chooses a port when the connection begins, as for most programs.
_BIND_ADDRESS_NO_PORT = 24


class Protocol(enum.Enum):
    """The kinds of connections. The port of an ICMP socket is the identifier of its requests."""

    TCP = "TCP"
    UDP = "UDP"
    ICMP = "ICMP"


# The kernel repeats the first packet of a TCP connection after a second. Few programs answer an
# empty datagram, but a closed port answers at once.
_ANSWER_S = {Protocol.TCP: 1.5, Protocol.UDP: 0.5, Protocol.ICMP: 1.0}


@dataclass(frozen=True, slots=True)
class Attempt:
    """A connection to begin. `source_port`: 0 lets the kernel choose."""

    protocol: Protocol
    target: Endpoint
    source_port: int = 0
    # The last chain of this node drops the packet.
    is_withheld: bool = False
    # Of an ICMP packet. 0: a small one.
    size: int = 0
    # The interface of the sandbox by which the packet must leave. Empty: the routes choose.
    interface: str = ""


class Reply(enum.Enum):
    """What comes back to the source."""

    ACCEPTED = enum.auto()
    REFUSED = enum.auto()
    SILENT = enum.auto()
    # A router or a firewall says that no packet gets there.
    UNREACHABLE = enum.auto()
    # The sandbox uses all its ports for this destination, so it sends nothing.
    NO_PORT = enum.auto()


_ERRORS = {
    0: Reply.ACCEPTED,
    errno.ECONNREFUSED: Reply.REFUSED,
    errno.ECONNRESET: Reply.REFUSED,
    errno.ETIMEDOUT: Reply.SILENT,
}


def source_to(target: Endpoint) -> Prefix:
    """The address from which a program here connects to the target. Sends nothing."""
    with socket.socket(_DOMAINS[target[0].family], socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as made:
        # Any port will do.
        made.connect((written(target), target[1] or 1))
        return Prefix.parse(made.getsockname()[0])


def lacks_port(protocol: Protocol, source: Prefix, target: Endpoint) -> bool:
    """Whether programs get no port for a TCP connection to the target. Sends nothing if one is
    free."""
    if protocol is not Protocol.TCP:
        return False
    try:
        bound(protocol, (source, 0)).close()
        return False
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
    # Connections to different destinations can share a port, so this proves nothing yet.
    with _made(protocol, source.family, sysctl.PROC_SYS) as mouth:
        mouth.setsockopt(socket.IPPROTO_IP, _BIND_ADDRESS_NO_PORT, 1)
        mouth.bind((written((source, 0)), 0))
        return mouth.connect_ex((written(target), target[1])) == errno.EADDRNOTAVAIL


def bound(protocol: Protocol, source: Endpoint, proc_sys: Path = sysctl.PROC_SYS) -> socket.socket:
    """A socket that sends from this address and port. 0: the kernel chooses a port."""
    made = _made(protocol, source[0].family, proc_sys)
    try:
        made.bind((written(source), source[1]))
    except BaseException:
        made.close()
        raise
    return made


def connect(mouth: socket.socket, attempt: Attempt) -> Reply:
    """Sends the first packet, and waits for an answer. The caller closes the socket at once.

    A TCP socket holds back the last packet of the handshake for 0.2 s, and ends with a reset. So no
    program gets the connection, and no proxy opens one of its own in turn.
    """
    protocol, target = attempt.protocol, attempt.target
    if protocol is Protocol.TCP:
        mouth.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    if attempt.interface:
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, attempt.interface.encode())
    code = mouth.connect_ex((written(target), target[1]))
    if protocol is not Protocol.TCP and not code:
        code = _send(mouth, attempt)
    if code == errno.EINPROGRESS:
        poll = select.poll()
        # A datagram socket can always send, so only an error or an answer counts.
        poll.register(mouth, select.POLLOUT if protocol is Protocol.TCP else select.POLLIN)
        if not poll.poll(_ANSWER_S[protocol] * 1000):
            return Reply.SILENT
        code = mouth.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    return _ERRORS.get(code, Reply.UNREACHABLE)


def _send(mouth: socket.socket, attempt: Attempt) -> int:
    """The number of an error. EINPROGRESS: the packet is on its way."""
    family, data = attempt.target[0].family, b""
    if attempt.protocol is Protocol.ICMP:
        echo.keep_whole(mouth, family)
        data = echo.request(family, attempt.size)
    try:
        mouth.send(data)
    except OSError as error:
        # A firewall in the sandbox refuses it, or it is too large.
        return error.errno or errno.EIO
    return errno.EINPROGRESS


def written(endpoint: Endpoint) -> str:
    """The address without its port."""
    return format_address(endpoint[0].family, endpoint[0].address)


def _made(protocol: Protocol, family: Family, proc_sys: Path) -> socket.socket:
    if protocol is Protocol.ICMP:
        made = echo.open_socket(family, proc_sys)
    else:
        kind = socket.SOCK_STREAM if protocol is Protocol.TCP else socket.SOCK_DGRAM
        made = socket.socket(_DOMAINS[family], kind | socket.SOCK_CLOEXEC)
    made.setblocking(False)
    return made
