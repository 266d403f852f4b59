"""The ports of the mesh that pods of all nodes cannot reach, and at which addresses.

`guards` makes the rules of the chain new_out from this table, and `connections` makes the check of
connections that began before the rules. Both look at the destination after its translation.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from weave_model.footprint import FOOTPRINT

# IANA protocol numbers.
TCP, UDP = 6, 17
Ports = Mapping[int, range]

# Links between peers use TCP, and tunnels UDP.
MESH_PORT, TUNNEL_PORT = FOOTPRINT.port, FOOTPRINT.vxlan_port
# Of the WireGuard devices for even and for odd rounds of keys.
WIREGUARD_PORTS = FOOTPRINT.wireguard_ports
# VXLAN and WireGuard send to this port if a firewall between the nodes blocks the others.
SPARE_PORT = FOOTPRINT.port
# Unencrypted packets to these ports enter the tunnel if they come from a peer.
VXLAN_PORTS = range(SPARE_PORT, TUNNEL_PORT + 1)
ALL_PORTS = FOOTPRINT.udp_ports
MESH_PORTS: Ports = {UDP: ALL_PORTS, TCP: range(MESH_PORT, MESH_PORT + 1)}
_PORTS_IN_USE: Ports = {UDP: VXLAN_PORTS, TCP: MESH_PORTS[TCP]}


def wireguard_port(round_: int) -> int:
    """The port of the WireGuard device for this round of keys."""
    return WIREGUARD_PORTS[round_ % len(WIREGUARD_PORTS)]


class Place(enum.Enum):
    """A group of destinations."""

    PEER = enum.auto()
    # Any address outside the range of pods.
    OUTSIDE = enum.auto()


@dataclass(frozen=True, slots=True)
class Closed:
    """Ports that are closed at these destinations."""

    place: Place
    ports: Ports
    # Only if the destination was translated, for example by a Service.
    only_translated: bool = False


CLOSED = (
    Closed(Place.PEER, MESH_PORTS),
    # When masqueraded, the packet would come from a peer. No node knows all addresses of a peer.
    Closed(Place.OUTSIDE, _PORTS_IN_USE),
    Closed(Place.OUTSIDE, MESH_PORTS, only_translated=True),
)
# Each port that the table names, for any protocol and destination.
CLOSED_PORTS = sorted({port for row in CLOSED for ports in row.ports.values() for port in ports})


def is_closed(protocol: int, port: int, places: Iterable[Place], *, is_translated: bool) -> bool:
    """Whether a pod cannot reach this port at a destination that is in all these groups."""
    return any(
        row.place in places
        and port in row.ports.get(protocol, ())
        and (is_translated or not row.only_translated)
        for row in CLOSED
    )
