"""Answers the router's probes in place of the kernels of all simulated nodes."""

from __future__ import annotations

import socket

from weave_router.core.rules.closed_ports import TUNNEL_PORT

_IP_PKTINFO = 8
# Offsets in a VXLAN packet with Ethernet, IPv6 and ICMPv6.
_MACS, _ETHER_TYPE, _NEXT_HEADER, _ADDRESSES, _ICMP = 8, 20, 28, 30, 62
_IPV6, _ECHO_REQUEST, _ECHO_REPLY = b"\x86\xdd", 128, 129


def bind() -> socket.socket:
    """The VXLAN port at all addresses of this network namespace."""
    port = socket.socket(type=socket.SOCK_DGRAM)
    port.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
    port.bind(("", TUNNEL_PORT))
    return port


def answer(port: socket.socket) -> None:
    """Answers one packet from the address that it went to, if it is an echo request."""
    data, arrival, _, (host, _) = port.recvmsg(1 << 16, 64)
    if not data.startswith(_IPV6, _ETHER_TYPE):
        return
    if (data[_NEXT_HEADER], data[_ICMP]) != (socket.IPPROTO_ICMPV6, _ECHO_REQUEST):
        return
    reply = bytearray(data)
    for at, size in ((_MACS, 6), (_ADDRESSES, 16)):
        reply[at : at + 2 * size] = data[at + size : at + 2 * size] + data[at : at + size]
    # RFC 1624: only the type changes the checksum.
    checksum = (int.from_bytes(data[_ICMP + 2 : _ICMP + 4]) - 0x100) % 0xFFFF
    reply[_ICMP : _ICMP + 4] = bytes([_ECHO_REPLY, 0]) + checksum.to_bytes(2)
    port.sendmsg([reply], arrival, 0, (host, TUNNEL_PORT))
