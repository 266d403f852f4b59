"""Counts the packets between the nodes of a cluster: the encrypted ones, and those that must not be
clear."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

from tests.kernel.namespaces import Netns

# In both kinds of clusters.
_NODES = "10.99.0.0/24", "fd99::/64"
# Without a route, a packet for a pod takes the default route. That leads to the bridge itself.
_PODS = "10.32.0.0/12", "fd00:32::/32"
# The agents encrypt their links by themselves (TCP 6783). Nodes may also look for neighbours, and
# send pings and ICMP errors to each other. Packets to link-local addresses are never forwarded, so
# no pod sends them. All else could hold packets of pods. Only the first fragment of a datagram has
# its port, so only that one counts. WireGuard answers at any port to the trial of a TCP path.
# At the spare port, VXLAN begins with the byte 8.
_RULES = f"""table bridge weave-test {{
  counter clear {{ }}
  counter encrypted {{ }}
  set kinds4 {{ type ipv4_addr . ipv4_addr . inet_proto . inet_service; flags dynamic; size 100; }}
  set kinds6 {{ type ipv6_addr . ipv6_addr . inet_proto . inet_service; flags dynamic; size 100; }}
  chain between {{
    type filter hook forward priority -10;
    ip frag-off & 0x1fff != 0 accept
    frag frag-off != 0 accept
    udp dport 6783 @th,64,8 != 8 counter name encrypted accept
    udp dport {{ 6785, 6786 }} counter name encrypted accept
    udp sport {{ 6785, 6786 }} counter name encrypted accept
    tcp dport 6783 accept
    tcp sport 6783 accept
    ether type arp accept
    ip saddr {_NODES[0]} ip daddr {_NODES[0]} ip protocol icmp accept
    ip6 saddr {_NODES[1]} ip6 daddr {{ {_NODES[1]}, fe80::/10 }} ip6 nexthdr icmpv6 accept
    ip6 saddr {{ ::, fe80::/10 }} accept
    ip6 daddr ff02::/16 icmpv6 type nd-neighbor-solicit accept
    counter name clear
    ether type ip update @kinds4 {{ ip saddr . ip daddr . meta l4proto . th dport }}
    ether type ip6 update @kinds6 {{ ip6 saddr . ip6 daddr . meta l4proto . th dport }}
  }}
  chain to_gateway {{
    type filter hook input priority -10;
    ip daddr {_PODS[0]} counter name clear
    ip6 daddr {_PODS[1]} counter name clear
  }}
}}"""

_ALL_PROTOCOLS, _SO_RCVBUFFORCE = socket.htons(3), 33
# All ports of tunnels between the nodes, but not the spare port.
TUNNEL_PORTS = "udp dport 6784-6786"
ALL_UDP = "meta l4proto udp"
# A later chain would see no IP packet if br_netfilter is loaded.
_FIREWALL = """table bridge weave-{} {{
  chain between {{ type filter hook forward priority -5; {} drop; }}
}}"""


@contextlib.contextmanager
def firewall(switch: Netns, blocked: str = TUNNEL_PORTS, name: str = "firewall") -> Iterator[None]:
    """A firewall between the nodes, for this time. Two at once need different names."""
    switch.run("nft", _FIREWALL.format(name, blocked))
    try:
        yield
    finally:
        switch.run("nft", "delete", "table", "bridge", f"weave-{name}")


@contextlib.contextmanager
def counted(switch: Netns) -> Iterator[None]:
    """Counts the packets that pass this namespace between the nodes."""
    switch.run("nft", _RULES)
    yield
    switch.run("nft", "delete", "table", "bridge", "weave-test")


@contextlib.contextmanager
def captured(switch: Netns) -> Iterator[list[bytes]]:
    """Records the frames on all devices of this namespace. The list has them afterwards."""
    frames: list[bytes] = []
    with switch.call(
        lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, _ALL_PROTOCOLS)
    ) as tap:
        tap.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 32 << 20)
        yield frames
        with contextlib.suppress(BlockingIOError):
            while True:
                frames.append(tap.recv(1 << 17, socket.MSG_DONTWAIT))


def count(switch: Netns, name: str) -> int:
    """How many packets of this kind passed: `clear` or `encrypted`."""
    listed = switch.run("nft", "list", "counter", "bridge", "weave-test", name)
    return int(listed.split("packets ")[1].split()[0])


def kinds(switch: Netns) -> str:
    """The kinds of the packets that count as clear, for the text of an error."""
    return switch.run("nft", "list", "table", "bridge", "weave-test")
