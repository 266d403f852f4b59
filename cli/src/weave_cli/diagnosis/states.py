"""The states of mesh connections and packet paths, in words."""

from __future__ import annotations

from weave.gossip.v1 import gossip_pb2
from weave_client import Path
from weave_model.footprint import FOOTPRINT

# In the order of the output.
STATES = {
    gossip_pb2.CONNECTION_STATE_ESTABLISHED: "established",
    gossip_pb2.CONNECTION_STATE_PENDING: "pending",
    gossip_pb2.CONNECTION_STATE_RETRYING: "retrying",
    gossip_pb2.CONNECTION_STATE_FAILED: "failed",
    gossip_pb2.CONNECTION_STATE_CONNECTING: "connecting",
}
# No link can exist, because both nodes are behind NAT. A third node passes everything on.
RELAYED = "relayed"
BEHIND_NAT = "both nodes are behind NAT"
LIVE = (gossip_pb2.CONNECTION_STATE_ESTABLISHED, gossip_pb2.CONNECTION_STATE_PENDING)
SPARE_PORT = FOOTPRINT.port
PATH_LABELS = ("?", "none", "direct", "vxlan", "relay", "sleeve", "tcp", "wireguard")
# The states of a path that is not known to work.
PATH_STATES = ("pending", "failed", "unknown")


def path_kind(path: Path | None) -> str:
    """The label of a path, `?` if the router does not know the path."""
    return path.label if path else "?"


def path_state(path: Path) -> str:
    """The state of a path, `?` if the router does not report it."""
    return path.state if path.state in ("established", *PATH_STATES) else "?"


def is_relayed(connection: gossip_pb2.Connection, path: Path | None) -> bool:
    """Whether the dials fail only because both nodes are behind NAT."""
    is_dialled = connection.state not in LIVE and not connection.settings_differ
    return is_dialled and path is not None and path.is_nat_relay


def state_name(connection: gossip_pb2.Connection, path: Path | None) -> str:
    """The state of a mesh connection. `path` leads to its peer."""
    if is_relayed(connection, path):
        return RELAYED
    return STATES.get(connection.state, "connecting")


def link_state(connection: gossip_pb2.Connection, path: Path | None) -> str:
    """The combined state of mesh connection and path. `established`: packets pass, too."""
    if connection.state != gossip_pb2.CONNECTION_STATE_ESTABLISHED or path is None:
        return state_name(connection, path)
    return path.state if path.state in PATH_STATES else "established"


def takes_spare_port(path: Path) -> bool:
    """Whether packets pass, but not at their usual port. A firewall may block that one."""
    return path.udp_port == SPARE_PORT and path.state == "established"
