"""The ports of the mesh, which pods cannot reach on any node.

`guards` closes them at the addresses of peers, and `connections` finds connections that began
before these rules. `short_ttl` closes them at all other addresses of a node.
"""

from __future__ import annotations

from collections.abc import Mapping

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
# Each of them, for any protocol.
CLOSED_PORTS = sorted({port for ports in MESH_PORTS.values() for port in ports})


def wireguard_port(round_: int) -> int:
    """The port of the WireGuard device for this round of keys."""
    return WIREGUARD_PORTS[round_ % len(WIREGUARD_PORTS)]
