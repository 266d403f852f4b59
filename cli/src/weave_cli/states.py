"""The states of mesh connections and packet paths, in words."""

from __future__ import annotations

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import router_pb2
from weave_model.footprint import FOOTPRINT

# In the order of the output.
STATES = {
    gossip_pb2.CONNECTION_STATE_ESTABLISHED: "established",
    gossip_pb2.CONNECTION_STATE_PENDING: "pending",
    gossip_pb2.CONNECTION_STATE_RETRYING: "retrying",
    gossip_pb2.CONNECTION_STATE_FAILED: "failed",
    gossip_pb2.CONNECTION_STATE_CONNECTING: "connecting",
}
LIVE = (gossip_pb2.CONNECTION_STATE_ESTABLISHED, gossip_pb2.CONNECTION_STATE_PENDING)
SPARE_PORT = FOOTPRINT.port
PATH_KINDS = {
    router_pb2.PATH_KIND_UNSPECIFIED: "?",
    router_pb2.PATH_KIND_NONE: "none",
    router_pb2.PATH_KIND_DIRECT: "direct",
    router_pb2.PATH_KIND_VXLAN: "vxlan",
    router_pb2.PATH_KIND_RELAY: "relay",
    router_pb2.PATH_KIND_SLEEVE: "sleeve",
    router_pb2.PATH_KIND_TCP: "tcp",
}
PATH_STATES = {
    router_pb2.PATH_STATE_PENDING: "pending",
    router_pb2.PATH_STATE_FAILED: "failed",
    router_pb2.PATH_STATE_UNKNOWN: "unknown",
}


def path_kind(path: router_pb2.GetStatusResponse.Path | None) -> str:
    """The kind of a path, `?` if the router does not know the path."""
    if path is None:
        return "?"
    if path.encrypted and path.kind == router_pb2.PATH_KIND_VXLAN:
        return "wireguard"
    return PATH_KINDS.get(path.kind, str(path.kind))


def path_state(path: router_pb2.GetStatusResponse.Path) -> str:
    """The state of a path, `?` if the router does not report it."""
    if path.state == router_pb2.PATH_STATE_ESTABLISHED:
        return "established"
    return PATH_STATES.get(path.state, "?")


def state_name(connection: gossip_pb2.Connection) -> str:
    """The state of a mesh connection."""
    return STATES.get(connection.state, "connecting")


def link_state(
    connection: gossip_pb2.Connection, path: router_pb2.GetStatusResponse.Path | None
) -> str:
    """The combined state of mesh connection and path. `established`: packets pass, too."""
    if connection.state != gossip_pb2.CONNECTION_STATE_ESTABLISHED or path is None:
        return state_name(connection)
    return PATH_STATES.get(path.state, "established")


def takes_spare_port(path: router_pb2.GetStatusResponse.Path) -> bool:
    """Whether packets pass, but not at their usual port. A firewall may block that one."""
    return path.udp_port == SPARE_PORT and path.state == router_pb2.PATH_STATE_ESTABLISHED
