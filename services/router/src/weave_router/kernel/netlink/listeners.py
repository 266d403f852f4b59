"""Sockets that wait for packets: linux/sock_diag.h and linux/inet_diag.h."""

from __future__ import annotations

import errno
import socket
import struct

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF, FAMILY
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.wire import Message, Request
from weave_router.core.attach.view import Listener

NETLINK_SOCK_DIAG = 4
PROTOCOLS = {"TCP": socket.IPPROTO_TCP, "UDP": socket.IPPROTO_UDP}

_SOCK_DIAG_BY_FAMILY = 20
# struct inet_diag_req_v2: family, protocol, extensions, padding, states, then an empty socket id.
_REQUEST = struct.Struct("=BBBBI48x")
# struct inet_diag_msg: family, 3 bytes, port, peer's port, address, 28 bytes of the id, expiry,
# receive queue, send queue, user, inode.
_ANSWER = struct.Struct("=B3x2s2s16s28x4xIIII")
_INET_DIAG_SKV6ONLY = 11
_MAPPED = bytes(10) + b"\xff\xff"
# TCP sockets that listen. An UDP socket without a fixed peer has the state "closed".
_STATES = {"TCP": 1 << 10, "UDP": 1 << 7}


def dump(protocol: str, family: Family) -> Request:
    """All waiting sockets of a protocol and a family."""
    payload = _REQUEST.pack(AF[family], PROTOCOLS[protocol], 0, 0, _STATES[protocol])
    return Request(_SOCK_DIAG_BY_FAMILY, 0, payload, f"{protocol} sockets")


def of_this_namespace() -> list[Listener]:
    """The sockets that the calling thread sees, of the protocols that the kernel can list. Raises
    OSError."""
    dumps = []
    with NetlinkSocket(NETLINK_SOCK_DIAG) as kernel:
        for protocol in PROTOCOLS:
            try:
                dumps += [(protocol, kernel.dump(dump(protocol, f))) for f in Family]
            except NetlinkError as error:
                if error.errno != errno.ENOENT:
                    raise
    found = (decode(message, protocol) for protocol, messages in dumps for message in messages)
    return list(filter(None, found))


def decode(message: Message, protocol: str) -> Listener | None:
    """One socket. None: it has no port yet."""
    number, port, _, raw, waiting, backlog, _, _ = _ANSWER.unpack_from(message.payload)
    family = FAMILY[number]
    attributes = wire.parse_attributes(message.payload, _ANSWER.size)
    if raw.startswith(_MAPPED):
        # An IPv6 socket with an IPv4 address.
        family, raw = Family.IPV4, raw.removeprefix(_MAPPED)
    is_tcp = protocol == "TCP"
    if not any(port):
        return None
    return Listener(
        protocol=protocol,
        address=Prefix.from_bytes(raw[: family.bits // 8], family.bits),
        port=int.from_bytes(port, "big"),
        only_ipv6=any(attributes.get(_INET_DIAG_SKV6ONLY, b"")),
        waiting=waiting if is_tcp else 0,
        backlog=backlog if is_tcp else 0,
    )
