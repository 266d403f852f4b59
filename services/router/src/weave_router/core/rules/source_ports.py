"""Rules that choose the source port when a packet leaves with an address of the node.

A connection keeps its port, because NAT traversal relies on that, and so does a connection that
conntrack has forgotten. But its entry takes all that the other host sends to this port. So a port
that the node itself serves is replaced by a random one: a pod could else pose as that server.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weave_router.core.rules.chain import Chain, when
from weave_router.core.rules.closed_ports import ALL_PORTS
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.options import RulesetOptions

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


def chains(options: RulesetOptions) -> list[Chain]:
    """The chain that `MASQUERADE` leads to. A pod keeps the number of its own host port.

    Two isolated pods could talk by both sending to the other one's node, if they knew the ports.
    """
    to_peers = (f"{ip} daddr @peers{f} masquerade fully-random" for f, ip in HEADER.items())
    own = {
        f"{'ip6' if ':' in each.address else 'ip'} saddr {each.address} udp sport {each.host_port}"
        for each in options.forwards
        if each.protocol == "udp"
    }
    kept = (f"{match} masquerade" for match in sorted(own))
    rules = [*when(options.has_policies, *to_peers), *kept, *translations("masquerade")]
    return [Chain("masquerading", rules)]


def translations(action: str, match: str = "") -> Iterator[str]:
    """The rules that apply a `masquerade` or `snat` to the packets that match."""
    yield from (f"{match} {port} {action} fully-random".lstrip() for port in _NOT_FREE)
    yield f"{match} {action}".lstrip()
