"""A host that forwards all packets and counts those that pass its policy table."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Iterable, Iterator

from tests.kernel.namespaces import Netns, join, netns
from tests.kernel.packets import frame, ipv4_packet, packet_socket
from weave_netlink.nftables import Kind, Messages, big
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_netlink.wire import parse_attributes, text

_MAC_IN = bytes.fromhex("0a0000000001")
_MAC_OUT = "0a:00:00:00:00:02"
_SYN, _ACK = 2, 16
_FIRST_PORT, _LAST_PORT = 20000, 65535
_NUMBERS = {"TCP": 6, "UDP": 17, "SCTP": 132}
# These chains count after every policy, so they count only what a hook accepted. The host's own
# multicast reports seem to be counted as well.
_WITNESS = """table inet witness {
 counter passed { }
 chain out {
  type filter hook postrouting priority 300;
  icmpv6 type mld2-listener-report return
  meta iifname "in" counter name "passed"
 }
 chain here {
  type filter hook input priority 300;
  icmpv6 type mld2-listener-report return
  meta iifname "in" counter name "passed"
 }
}
"""


class PolicyHost:
    """Packets enter through one device and leave through another, whatever their destination."""

    def __init__(self, space: Netns, wire: socket.socket, mac: bytes) -> None:
        self.space = space
        self.wire = wire
        self._mac = mac
        self._port = _FIRST_PORT

    def opens(self, source: str, destination: str, port: int) -> bool:
        """Whether a UDP connection from port 4000 can be opened."""
        return self.arrives(datagram(source, destination, 4000, port))

    def answers(self, source: str, destination: str, port: int) -> bool:
        """Whether a packet from the other end of that connection passes."""
        return self.arrives(datagram(source, destination, port, 4000))

    # The packet of `opens` again.
    goes_on = opens

    def passes(self, source: str, destination: str, protocol: str, port: int) -> bool:
        """Whether the first packet of a new connection passes."""
        before = self._passed()
        self.send_first(source, destination, protocol, port)
        return self._passed() > before

    def send_first(self, source: str, destination: str, protocol: str, port: int) -> None:
        """Sends the first packet of a new connection."""
        # Each flow is new for connection tracking.
        self._port = self._port + 1 if self._port < _LAST_PORT else _FIRST_PORT
        self._send(first_packet(source, destination, protocol, self._port, port))

    def goes_on_without_tracking(self, source: str, destination: str) -> bool:
        """Whether a TCP segment passes when the kernel does not know its connection."""
        self._port += 1
        return self.arrives(first_packet(source, destination, "TCP", self._port, 80, _ACK))

    def arrives(self, packet: bytes) -> bool:
        return self.count_arriving([packet]) > 0

    def count_arriving(self, packets: Iterable[bytes]) -> int:
        before = self._passed()
        for packet in packets:
            self._send(packet)
        return self._passed() - before

    def framed(self, packet: bytes) -> bytes:
        """The packet as an Ethernet frame to the host."""
        return frame(_MAC_IN, self._mac, packet)

    def _send(self, packet: bytes) -> None:
        self.wire.send(self.framed(packet))

    def _passed(self) -> int:
        """nft would read all tables first, which takes seconds with large policies."""
        request = Messages("witness").dump(Kind.GET_OBJECT, text(2, "passed"), big(3, 1))
        with self.space.call(lambda: NetlinkSocket(NETLINK_NETFILTER)) as kernel:
            counter = parse_attributes(kernel.get(request).payload, 4)[4]
        return int.from_bytes(parse_attributes(counter)[2], "big")


@contextlib.contextmanager
def policy_host(addresses: list[str]) -> Iterator[PolicyHost]:
    """A host that has these addresses itself."""
    with netns("policy") as space, netns("world") as world:
        join(space, world, "in", "in")
        join(space, world, "out", "out")
        for family in ("ipv4", "ipv6"):
            for device in ("all", "default", "in", "out"):
                space.set_sysctl(f"net/{family}/conf/{device}/forwarding", "1")
        for device in ("all", "in", "out"):
            space.set_sysctl(f"net/ipv4/conf/{device}/rp_filter", "0")
        # The packets of these tests have no checksums.
        space.set_sysctl("net/netfilter/nf_conntrack_checksum", "0")
        for address in addresses:
            space.add_loopback_address(address)
        for gateway, option in (("169.254.1.1", "-4"), ("fe80::1", "-6")):
            space.run("ip", "neigh", "add", gateway, "lladdr", _MAC_OUT, "dev", "out")
            space.run(
                "ip", option, "route", "add", "default", "via", gateway, "dev", "out", "onlink"
            )
        space.run("sh", "-c", f"echo '{_WITNESS}' | nft -f -")
        [link] = space.ip_json("link", "show", "in")
        with packet_socket(world, "in") as wire:
            yield PolicyHost(space, wire, bytes.fromhex(link["address"].replace(":", "")))


def datagram(source: str, destination: str, near: int, port: int) -> bytes:
    """An IPv4 packet with an empty UDP datagram."""
    return ipv4_packet(source, destination, 17, struct.pack("!HHHH", near, port, 8, 0))


def first_packet(
    source: str, destination: str, protocol: str, near: int, port: int, flags: int = _SYN
) -> bytes:
    """The first packet of a connection. Without a protocol it is an echo request."""
    is_ipv6 = ":" in source
    if not protocol:
        number, body = (58, b"\x80") if is_ipv6 else (1, b"\x08")
        body += struct.pack("!BHHH", 0, 0, near, 1)
    else:
        number, ports = _NUMBERS[protocol], struct.pack("!HH", near, port)
        body = {
            "TCP": ports + struct.pack("!IIBBHHH", 1, 0, 5 << 4, flags, 1024, 0, 0),
            "UDP": ports + struct.pack("!HH", 8, 0),
            "SCTP": ports + struct.pack("!IIBBHIIHHI", 0, 0, 1, 0, 20, 1, 1024, 1, 1, 1),
        }[protocol]
    family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
    ends = socket.inet_pton(family, source) + socket.inet_pton(family, destination)
    if is_ipv6:
        return struct.pack("!IHBB", 6 << 28, len(body), number, 64) + ends + body
    head = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(body), 0, 0, 64, number, 0) + ends
    total = sum(struct.unpack("!10H", head))
    checksum = ~(total + (total >> 16)) & 0xFFFF
    return head[:10] + struct.pack("!H", checksum) + ends + body
