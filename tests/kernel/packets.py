"""Packets made by hand, and sockets inside namespaces. Tests use them as a hostile pod or host."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Iterator

from tests.kernel.namespaces import Netns

_ETH_P_ALL = 0x0003
_ETH_P_IP = 0x0800
_ETH_P_ARP = 0x0806
_ETH_P_IPV6 = 0x86DD
_TCP, _UDP = 6, 17
# RST and ACK, as a socket sends them.
_RESET = 0x14
_FRAGMENT_HEADER = 44
_DO_NOT_FRAGMENT, _MORE_FRAGMENTS = 0x4000, 0x2000
_ICMP = 1
_ICMPV6 = 58
_REDIRECT_HOST = b"\x05\x01"
# All answers in these namespaces take at most a few milliseconds.
WAIT_S = 0.2
# TCP repeats the first packet of a connection after one second, but only if it was lost.
_TCP_WAIT_S = 0.7


def udp_packet(source: str, destination: str, port: int, payload: bytes) -> bytes:
    """An IPv4 packet with UDP around a payload, without a checksum."""
    datagram = struct.pack("!HHHH", 40000, port, 8 + len(payload), 0) + payload
    return ipv4_packet(source, destination, _UDP, datagram)


def udp6_packet(source: str, destination: str, port: int, payload: bytes) -> bytes:
    """An IPv6 packet with UDP around a payload."""
    length = 8 + len(payload)
    ends = socket.inet_pton(socket.AF_INET6, source) + socket.inet_pton(
        socket.AF_INET6, destination
    )
    datagram = struct.pack("!HHHH", 40000, port, length, 0) + payload
    checksum = _checksum(ends + struct.pack("!II", length, _UDP) + datagram) or 0xFFFF
    datagram = datagram[:6] + struct.pack("!H", checksum) + datagram[8:]
    return ipv6_packet(source, destination, _UDP, datagram)


def reset(source: str, destination: str) -> bytes:
    """A TCP reset for a connection that does not exist, in either address family (RFC 9293)."""
    segment = tcp_segment(source, destination, (40000, 9), (1, 0), _RESET)
    make = ipv6_packet if ":" in source else ipv4_packet
    return make(source, destination, _TCP, segment)


def tcp_segment(
    source: str, destination: str, ports: tuple[int, int], numbers: tuple[int, int], flags: int
) -> bytes:
    """A TCP header. `numbers` are those of the sequence and of the acknowledgement."""
    family = family_of(source)
    ends = socket.inet_pton(family, source) + socket.inet_pton(family, destination)
    head = struct.pack("!HHIIBBH", *ports, *numbers, 5 << 4, flags, 0)
    checksum = _checksum(ends + struct.pack("!II", 20, _TCP) + head + bytes(4))
    return head + struct.pack("!HH", checksum, 0)


def ipv6_packet(source: str, destination: str, protocol: int, payload: bytes) -> bytes:
    """An IPv6 packet (RFC 8200)."""
    ends = [socket.inet_pton(socket.AF_INET6, end) for end in (source, destination)]
    return struct.pack("!IHBB", 6 << 28, len(payload), protocol, 64) + b"".join(ends) + payload


def echo6_request(source: str, destination: str) -> bytes:
    """An ICMPv6 echo request (RFC 4443)."""
    return _icmp6_packet(source, destination, b"\x80\0", struct.pack("!HH", 1, 1), 64)


def solicitation(source: str, target: str, mac: bytes) -> bytes:
    """A neighbour solicitation for an IPv6 address, with the sender's
    hardware address (RFC 4861)."""
    body = bytes(4) + socket.inet_pton(socket.AF_INET6, target) + b"\x01\x01" + mac
    return _icmp6_packet(source, target, b"\x87\0", body, 255)


def _icmp6_packet(source: str, destination: str, kind: bytes, body: bytes, hops: int) -> bytes:
    ends = [socket.inet_pton(socket.AF_INET6, end) for end in (source, destination)]
    pseudo = b"".join(ends) + struct.pack("!II", 4 + len(body), _ICMPV6)
    checksum = struct.pack("!H", _checksum(pseudo + kind + b"\0\0" + body))
    packet = ipv6_packet(source, destination, _ICMPV6, kind + checksum + body)
    return packet[:7] + bytes([hops]) + packet[8:]


def first_fragment(source: str, destination: str, number: int) -> bytes:
    """The first fragment of a large datagram, in either address family. No
    other fragment follows."""
    payload = struct.pack("!HHHH", 40000, 9, 2000, 0) + bytes(1232)
    if ":" in source:
        more = struct.pack("!BBHI", _UDP, 0, 1, number)
        return ipv6_packet(source, destination, _FRAGMENT_HEADER, more + payload)
    return ipv4_packet(source, destination, _UDP, payload, number=number, flags=_MORE_FRAGMENTS)


def ipv4_packet(
    source: str,
    destination: str,
    protocol: int,
    payload: bytes,
    *,
    number: int = 0,
    flags: int = _DO_NOT_FRAGMENT,
) -> bytes:
    """An IPv4 packet (RFC 791)."""
    head = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(payload), number, flags, 64, protocol)
    addresses = socket.inet_aton(source) + socket.inet_aton(destination)
    checksum = _checksum(head + b"\0\0" + addresses)
    return head + struct.pack("!H", checksum) + addresses + payload


def frame(source_mac: bytes, destination_mac: bytes, packet: bytes) -> bytes:
    """An Ethernet frame with an IPv4 or IPv6 packet."""
    kind = _ETH_P_IPV6 if packet[0] >> 4 == 6 else _ETH_P_IP
    return destination_mac + source_mac + struct.pack("!H", kind) + packet


def arp_request(source_mac: bytes, source: str, target: str) -> bytes:
    """An ARP request for the hardware address of `target`, as an Ethernet frame (RFC 826)."""
    question = struct.pack("!HHBBH", 1, _ETH_P_IP, 6, 4, 1) + source_mac + socket.inet_aton(source)
    question += bytes(6) + socket.inet_aton(target)
    return b"\xff" * 6 + source_mac + struct.pack("!H", _ETH_P_ARP) + question


def vxlan(inner: bytes, vni: int = 6784) -> bytes:
    """The payload of a VXLAN datagram (RFC 7348)."""
    return struct.pack("!II", 0x08000000, vni << 8) + inner


def redirect(gateway: str, of: bytes) -> bytes:
    """An ICMP redirect for the destination of the IPv4 packet `of` (RFC 792)."""
    body = socket.inet_aton(gateway) + of[:28]
    checksum = _checksum(_REDIRECT_HOST + b"\0\0" + body)
    return _REDIRECT_HOST + struct.pack("!H", checksum) + body


def send_frame(space: Netns, device: str, data: bytes) -> None:
    """Sends a frame without changes."""
    with packet_socket(space, device) as sender:
        sender.send(data)


def send_datagram(space: Netns, destination: str, port: int, payload: bytes) -> None:
    """Sends UDP through the namespace's network stack."""
    with udp_socket(space, family=family_of(destination)) as sender:
        sender.sendto(payload, (destination, port))


def send_icmp(space: Netns, source: str, destination: str, message: bytes) -> None:
    """Sends an ICMP message through the namespace's network stack, from one of its addresses."""
    with space.call(lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, _ICMP)) as sender:
        sender.bind((source, 0))
        sender.sendto(message, (destination, 0))


@contextlib.contextmanager
def packet_socket(space: Netns, device: str) -> Iterator[socket.socket]:
    """A packet socket that receives and sends all frames of a device."""

    def make() -> socket.socket:
        made = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL))
        made.bind((device, _ETH_P_ALL))
        made.settimeout(WAIT_S)
        return made

    with space.call(make) as opened:
        yield opened


def frames(wire: socket.socket) -> Iterator[bytes]:
    """The frames that a packet socket receives until no more arrive."""
    with contextlib.suppress(TimeoutError):
        while True:
            yield wire.recv(65536)


@contextlib.contextmanager
def udp_socket(
    space: Netns, port: int = 0, family: socket.AddressFamily = socket.AF_INET
) -> Iterator[socket.socket]:
    """A UDP socket of a namespace on all its addresses."""

    def make() -> socket.socket:
        made = socket.socket(family, socket.SOCK_DGRAM)
        made.bind(("", port))
        made.settimeout(WAIT_S)
        return made

    with space.call(make) as opened:
        yield opened


def family_of(address: str) -> socket.AddressFamily:
    """The socket family of an address."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def received(listener: socket.socket) -> tuple[bytes, tuple[str, int]] | None:
    """The next datagram and its sender, or None if none arrives."""
    try:
        data, sender = listener.recvfrom(65536)
    except TimeoutError:
        return None
    return data, sender[:2]


def connects(client: Netns, server: Netns, address: str, port: int) -> bool:
    """Whether a TCP connection to this port of the server succeeds."""
    family = family_of(address)

    def listen() -> socket.socket:
        return socket.create_server(("", port), family=family)

    def connect() -> bool:
        with socket.socket(family, socket.SOCK_STREAM) as made:
            made.settimeout(_TCP_WAIT_S)
            return made.connect_ex((address, port)) == 0

    with server.call(listen):
        return client.call(connect)


def can_talk_tcp(client: Netns, server: Netns, address: str, size: int = 100_000) -> bool:
    """Whether a TCP connection carries data in both directions."""
    family = family_of(address)

    def listen() -> socket.socket:
        made = socket.socket(family, socket.SOCK_STREAM)
        made.bind(("", 0))
        made.listen()
        made.settimeout(_TCP_WAIT_S)
        return made

    def connect(port: int) -> socket.socket:
        made = socket.socket(family, socket.SOCK_STREAM)
        made.settimeout(_TCP_WAIT_S)
        made.connect((address, port))
        return made

    with server.call(listen) as listener:
        port = listener.getsockname()[1]
        try:
            with client.call(lambda: connect(port)) as near, listener.accept()[0] as far:
                far.settimeout(_TCP_WAIT_S)
                return _echoed(near, far, size)
        except OSError:
            return False


def _echoed(near: socket.socket, far: socket.socket, size: int) -> bool:
    near.setblocking(False)
    sent = got = 0
    while got < size:
        with contextlib.suppress(BlockingIOError):
            sent += near.send(b"x" * min(size - sent, 16384)) if sent < size else 0
        data = far.recv(65536)
        if not data:
            return False
        got += len(data)
    far.sendall(b"ok")
    near.settimeout(_TCP_WAIT_S)
    return near.recv(2) == b"ok"


def _checksum(data: bytes) -> int:
    data += b"\0" * (len(data) % 2)
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
