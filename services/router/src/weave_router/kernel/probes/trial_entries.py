"""Changes what conntrack knows about one trial, in the namespace of the calling thread."""

from __future__ import annotations

import socket

from weave_netlink import conntrack
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.core.rules.packet_trace import Endpoint
from weave_router.kernel.probes.first_packets import Protocol

_NUMBERS = {Protocol.TCP: socket.IPPROTO_TCP, Protocol.UDP: socket.IPPROTO_UDP}
# It outlasts the wait for an answer.
_ENTRY_S = 5


def forget(protocol: Protocol, source: Endpoint, target: Endpoint) -> None:
    """Removes the entry, so that a later connection with these ports is a new one. Raises
    OSError."""
    with NetlinkSocket(NETLINK_NETFILTER) as netlink:
        netlink.execute([conntrack.remove_by(_ends(protocol, source, target))])


def exempt(source: Endpoint, target: Endpoint) -> None:
    """Keeps rules from translating a TCP connection: they leave one alone that conntrack knows.
    Raises OSError."""
    ends = _ends(Protocol.TCP, source, target)
    with NetlinkSocket(NETLINK_NETFILTER) as netlink:
        netlink.execute([conntrack.remove_by(ends), conntrack.announce(ends, _ENTRY_S)])


def _ends(protocol: Protocol, source: Endpoint, target: Endpoint) -> conntrack.Direction:
    addresses = source[0].to_bytes(), target[0].to_bytes()
    return conntrack.Direction(*addresses, _NUMBERS[protocol], source[1], target[1])
