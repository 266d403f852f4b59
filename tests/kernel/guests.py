"""A container inside a pod, as Docker sets it up: a bridge, a masquerade and an MTU of 1500."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from tests.kernel.namespaces import Netns, netns

_POD_END = """
ip link add docker0 up type bridge
ip link add guest0 master docker0 up type veth peer name eth0 netns $0
ip address add 172.17.0.1/24 dev docker0
ip address add fd17::1/64 dev docker0 nodad
sysctl -q net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
"""
# With permanent neighbours, no packet waits for the link-local address of the bridge.
_GUEST_END = """
ip link set eth0 address 02:00:00:00:17:02 up
ip address add 172.17.0.2/24 dev eth0
ip address add fd17::2/64 dev eth0 nodad
ip route add default via 172.17.0.1
ip route add default via fd17::1
"""
_NEIGHBOUR = "ip neighbour add fd17::2 lladdr 02:00:00:00:17:02 dev docker0"
_NAT = """
table inet docker {{
  chain in {{
    type nat hook prerouting priority dstnat
    iifname "eth0" {published} dnat ip to 172.17.0.2
    iifname "eth0" {published} dnat ip6 to fd17::2
  }}
  chain out {{ type nat hook postrouting priority srcnat; iifname "docker0" masquerade; }}
}}
"""
_DEAF = """
table inet deaf {
  chain in {
    type filter hook input priority 0
    iif "lo" accept
    icmp type destination-unreachable icmp code frag-needed drop
    icmpv6 type packet-too-big drop
  }
}
"""


@contextlib.contextmanager
def guest_in(pod: Netns, published: str) -> Iterator[Netns]:
    """It gets no ICMP error about the MTU. `published` matches the connections that lead to it."""
    with netns("guest") as guest, losing_icmp(guest):
        pod.run("sh", "-ec", _POD_END + _NEIGHBOUR, guest.name)
        try:
            guest.run("sh", "-ec", _GUEST_END)
            pod.run("nft", _NAT.format(published=published))
            yield guest
        finally:
            pod.run("sh", "-ec", "ip link del guest0; ip link del docker0")
            pod.run("nft", "delete table inet docker")


@contextlib.contextmanager
def losing_icmp(space: Netns) -> Iterator[None]:
    """Meanwhile no other host can tell it that a packet was too large."""
    space.run("nft", _DEAF)
    try:
        yield
    finally:
        space.run("nft", "delete table inet deaf")
