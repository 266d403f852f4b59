"""Lets the programs handle made packets, which reach no device. So a kernel that lacks something is
found before a packet of a pod is lost."""

from __future__ import annotations

import errno
import socket
import struct
import time

from weave_router.core.planner.tunnels import VNI
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.kernel.flow_cache.layout import FIRST, HOPS, PEER, Config, Connection, flow
from weave_router.kernel.flow_cache.library import Library, Loaded

# linux/pkt_cls.h: the packet goes to another device.
_REDIRECT = 7
# The kernel runs tests as if packets came from the loopback device.
_LOOPBACK = 1
_NODE, _PEER = bytes([192, 0, 2, 1]), bytes([192, 0, 2, 2])
_PORTS = (40000, 53)
_SECOND_NS = 1_000_000_000


def run(library: Library, loaded: Loaded) -> bool:
    """Raises OSError if a packet is not changed as expected. Leaves the programs switched off.

    Returns whether the kernel can take IPv6 packets out of a tunnel.
    """
    config = Config(is_on=True, address=_NODE)
    settings, peers = loaded.map("weave_config"), loaded.map("weave_peers")
    settings[FIRST], peers[_PEER] = config.to_bytes(), PEER.pack(1450, _LOOPBACK)
    try:
        are_right = {
            (program, family): _redirects(library, loaded, program, packet)
            for family, packet in ((4, _ipv4()), (6, _ipv6()))
            for program in ("weave_from_pod", "weave_from_wire")
        }
    finally:
        settings[FIRST] = Config().to_bytes()
        del peers[_PEER]
    unwraps_ipv6 = are_right.pop(("weave_from_wire", 6))
    for (program, _), is_right in are_right.items():
        if not is_right:
            text = f"the kernel does not redirect packets as {program} asks"
            raise OSError(errno.EOPNOTSUPP, text)
    return unwraps_ipv6


def _redirects(
    library: Library, loaded: Loaded, program: str, packet: tuple[bytes, bytes, bytes]
) -> bool:
    """Whether a program sends on a packet of a stored connection."""
    inner, source, destination = packet
    outer = _tunnelled(inner)
    is_sent = program == "weave_from_pod"
    before, after = (inner, outer) if is_sent else (outer, inner)
    device = _LOOPBACK if is_sent else 0
    ends = Connection(source, destination, _PORTS, socket.IPPROTO_UDP, device, _PEER)
    key, expires_ns = ends.to_bytes(), time.monotonic_ns() + _SECOND_NS
    flows, config = loaded.map("weave_flows"), Config(is_on=True, address=_NODE)
    flows[key] = flow(config, ends, _LOOPBACK, outer[:64], expires_ns)
    result, changed = library.run(loaded.program(program), before)
    del flows[key]
    return result == _REDIRECT and len(changed) == len(after)


def _ipv4() -> tuple[bytes, bytes, bytes]:
    """A packet, and its addresses."""
    source, destination = bytes([10, 0, 0, 1]), bytes([10, 0, 0, 2])
    packet = _ethernet(0x0800) + _ip(source, destination, _udp(b"")) + _udp(b"")
    return packet, source, destination


def _ipv6() -> tuple[bytes, bytes, bytes]:
    source, destination = (socket.inet_pton(socket.AF_INET6, f"2001:db8::{n}") for n in (1, 2))
    header = struct.pack(">IHBB", 6 << 28, len(_udp(b"")), socket.IPPROTO_UDP, HOPS)
    return _ethernet(0x86DD) + header + source + destination + _udp(b""), source, destination


def _tunnelled(inner: bytes) -> bytes:
    vxlan = struct.pack(">II", 0x08000000, VNI << 8) + inner
    udp = struct.pack(">HHHH", 40000, TUNNEL_PORT, 8 + len(vxlan), 0) + vxlan
    return _ethernet(0x0800) + _ip(_PEER, _NODE, udp) + udp


def _ethernet(protocol: int) -> bytes:
    """Between two devices with the address of the loopback device."""
    return bytes(12) + struct.pack(">H", protocol)


def _ip(source: bytes, destination: bytes, content: bytes) -> bytes:
    fields = struct.pack(">BBHHHBB", 0x45, 0, 20 + len(content), 0, 0, HOPS, socket.IPPROTO_UDP)
    # RFC 1071: the sum of all words in one's complement is the remainder of this division.
    checksum = -int.from_bytes(fields + source + destination, "big") % 0xFFFF
    return fields + struct.pack(">H", checksum) + source + destination


def _udp(content: bytes) -> bytes:
    return struct.pack(">HHHH", *_PORTS, 8 + len(content), 0) + content
