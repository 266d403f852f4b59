"""Tracked connections, and whether an address takes part in one."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from dataclasses import dataclass, field

from weave_model.host_ports import ANY, Forward
from weave_model.prefix import Prefix, format_address
from weave_router.core.rules.closed_ports import MESH_PORTS, UDP, VXLAN_PORTS

_TCP = 6


@dataclass(frozen=True, slots=True)
class Connection:
    """The ends of one entry of connection tracking.

    With address translation, replies do not have the reversed addresses of the request. A pod
    behind a Service appears only in the replies, and a masqueraded pod does not appear in them.
    """

    source: Prefix
    destination: Prefix
    reply_source: Prefix
    reply_destination: Prefix
    # IANA number.
    protocol: int = field(default=0, kw_only=True)
    # The port that receives the request after translation. 0: the protocol has no ports.
    reply_source_port: int = field(default=0, kw_only=True)
    # The same before translation.
    destination_port: int = field(default=0, kw_only=True, compare=False)


@dataclass(frozen=True, slots=True)
class Masquerade:
    """What the rules masquerade (`ruleset`, chain last_nat): packets from pods to the outside, and
    packets that enter the overlay from outside."""

    universes: tuple[Prefix, ...]
    # Blocks of this node, and blocks of other nodes behind a tunnel.
    local: tuple[Prefix, ...]
    tunnelled: tuple[Prefix, ...] = ()
    # Packets from outside to pods of this node are masqueraded, too.
    hides_clients: bool = False
    # Networks that see the addresses of pods, and whose addresses the pods see.
    unmasqueraded: tuple[Prefix, ...] = ()
    # Pods with an egress address. Their gateway translates their connections.
    spared: frozenset[Prefix] = frozenset()

    def lacks(self, connection: Connection, own: Container[Prefix]) -> bool:
        """Whether the connection should be masqueraded but is not.

        The kernel decides this at the first packet. So the connection began before these rules were
        there, and it would continue unchanged. `own`: all addresses of the host.
        """
        source, target = connection.source, connection.reply_source
        if source != connection.reply_destination or target in own or source in self.spared:
            return False
        outside = target if _contain(self.universes, source) else source
        if _contain(self.unmasqueraded, outside):
            return False
        if not _contain(self.universes, source):
            # Most connections end here, before the search among all blocks.
            if not _contain(self.universes, target):
                return False
            return _contain(self.tunnelled, target) or (
                self.hides_clients and _contain(self.local, target)
            )
        return _contain(self.local, source) and not _contain(self.universes, target)


def involves(connection: Connection, addresses: Container[Prefix]) -> bool:
    """Whether one of these addresses is at an end of the connection, in either direction."""
    return (
        connection.source in addresses
        or connection.destination in addresses
        or connection.reply_source in addresses
        or connection.reply_destination in addresses
    )


def is_misled(
    flow: Connection, present: Iterable[Forward], former: Iterable[Forward], own: Container[Prefix]
) -> bool:
    """Whether a UDP flow to a host port misses its pod, or still goes to a former one.

    Rules see only the first packet, so a client that never pauses would stay on the wrong way.
    `own`: all addresses of the host.
    """
    if flow.protocol != UDP or flow.destination not in own:
        return False
    family = flow.destination.family
    hosts = ANY[family], format_address(family, flow.destination.address)

    def targets(forwards: Iterable[Forward]) -> set[tuple[Prefix, int]]:
        meant = (f for f in forwards if (f.protocol, f.host_port) == ("udp", flow.destination_port))
        return {(Prefix.parse(f.address), f.port) for f in meant if f.host_address in hosts}

    reached, right = (flow.reply_source, flow.reply_source_port), targets(present)
    return reached not in right if right else reached in targets(former)


def may_be_fast(connection: Connection, universes: Collection[Prefix]) -> bool:
    """Whether it is a TCP connection that can take the fast path. One end may be in a network
    behind a gateway pod."""
    ends = connection.source, connection.reply_source
    is_plain = connection.protocol == _TCP and connection.source == connection.reply_destination
    return is_plain and any(_contain(universes, end) for end in ends)


def is_forbidden(
    connection: Connection, universes: Iterable[Prefix], peers: Container[Prefix]
) -> bool:
    """Whether the current rules would reject this connection (`closed_ports`).

    The rules check only the first packet. At that time there may have been older rules, no rules,
    or rules that did not know this peer. `peers`: the addresses of the other peers.
    """
    universes, target = tuple(universes), connection.reply_source
    if not _contain(universes, connection.source):
        # A container of another network. Without masquerading this is the node's own tunnel, or the
        # peer drops the packets.
        is_masqueraded = connection.source != connection.reply_destination
        to_tunnel = connection.protocol == UDP and connection.reply_source_port in VXLAN_PORTS
        return is_masqueraded and to_tunnel and target in peers
    return target in peers and connection.reply_source_port in MESH_PORTS.get(
        connection.protocol, ()
    )


def _contain(prefixes: Iterable[Prefix], address: Prefix) -> bool:
    return any(prefix.contains(address) for prefix in prefixes)
