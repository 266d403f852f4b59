"""The packets of the self-test: one UDP connection in each family, also inside VXLAN."""

from __future__ import annotations

import socket
import struct

from weave_router.core.planner.tunnels import VNI
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.features.fast_path.kernel.layout import HOPS, Connection

NODE, PEER = bytes([192, 0, 2, 1]), bytes([192, 0, 2, 2])
# The kernel runs tests as if packets came from the loopback device.
LOOPBACK = 1
IPV4, IPV6 = (
    Connection(start + b"\1", start + b"\2", (40000, 53), socket.IPPROTO_UDP, LOOPBACK)
    for start in (bytes([10, 0, 0]), bytes.fromhex("20010db8") + bytes(11))
)
# The place of the outer source port, which the kernel derives from a random number.
SOURCE_PORT = slice(34, 36)
_CHECKSUM = slice(40, 42)


def frame(connection: Connection, hops: int = HOPS) -> bytes:
    """An Ethernet frame with an empty datagram of this connection."""
    udp = _udp(connection.ports, b"")
    if len(connection.source) == 4:
        return _ipv4(connection.source, connection.destination, udp, hops)
    header = struct.pack(">IHBB", 6 << 28, len(udp), socket.IPPROTO_UDP, hops)
    return _ethernet(0x86DD) + header + connection.source + connection.destination + udp


def tunnelled(inner: bytes, source: bytes, destination: bytes, source_port: int = 40000) -> bytes:
    """A frame inside VXLAN (RFC 7348), between two IPv4 addresses."""
    vxlan = struct.pack(">II", 0x08000000, VNI << 8) + inner
    return _ipv4(source, destination, _udp((source_port, TUNNEL_PORT), vxlan), HOPS)


def by_kernel(outer: bytes) -> bytes:
    """A tunnel packet with a UDP checksum, as the VXLAN device writes one. No program checks it."""
    return outer[: _CHECKSUM.start] + b"\xff\xff" + outer[_CHECKSUM.stop :]


def _ethernet(protocol: int) -> bytes:
    """Between two devices with the address of the loopback device."""
    return bytes(12) + struct.pack(">H", protocol)


def _ipv4(source: bytes, destination: bytes, udp: bytes, hops: int) -> bytes:
    fields = struct.pack(">BBHHHBB", 0x45, 0, 20 + len(udp), 0, 0, hops, socket.IPPROTO_UDP)
    # RFC 1071: the sum of all words in one's complement is the remainder of this division.
    checksum = -int.from_bytes(fields + source + destination, "big") % 0xFFFF
    return _ethernet(0x0800) + fields + struct.pack(">H", checksum) + source + destination + udp


def _udp(ports: tuple[int, int], content: bytes) -> bytes:
    return struct.pack(">HHHH", *ports, 8 + len(content), 0) + content
