"""Rules that choose the source port when a packet leaves with an address of the node.

A connection keeps its port, because NAT traversal relies on that, and so does a connection that
conntrack has forgotten. But its entry takes all that the other host sends to this port. So a port
that the node itself serves is replaced by a random one: a pod could else pose as that server.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from weave_model.host_ports import Forward
from weave_router.core.rules.chain import Chain
from weave_router.core.rules.closed_ports import ALL_PORTS

# By protocol: the sets with the ports of the node's sockets, and with host ports. The feature
# `taken_ports` fills them. Their flag keeps them out of the plan.
TAKEN = {"tcp": "taken_tcp", "udp": "taken_udp"}
SETS: Mapping[str, str] = dict.fromkeys(TAKEN.values(), "type inet_service; flags timeout")
MASQUERADE = "goto masquerading"
_NOT_FREE = (
    *(f"{protocol} sport @{name}" for protocol, name in TAKEN.items()),
    f"th sport {ALL_PORTS[0]}-{ALL_PORTS[-1]}",
    # The usual NodePorts, which have no socket. A media server sends UDP from its own NodePort.
    "tcp sport 30000-32767",
)


def chains(forwards: Iterable[Forward]) -> list[Chain]:
    """The chain that `MASQUERADE` leads to. A pod keeps the number of its own host port."""
    own = {
        f"{'ip6' if ':' in each.address else 'ip'} saddr {each.address} udp sport {each.host_port}"
        for each in forwards
        if each.protocol == "udp"
    }
    kept = (f"{match} masquerade" for match in sorted(own))
    return [Chain("masquerading", [*kept, *translations("masquerade")])]


def translations(action: str, match: str = "") -> Iterator[str]:
    """The rules that apply a `masquerade` or `snat` to the packets that match."""
    yield from (f"{match} {port} {action} fully-random".lstrip() for port in _NOT_FREE)
    yield f"{match} {action}".lstrip()
