"""What to do about causes that several steps can find. Each text lacks its last full stop."""

from __future__ import annotations

from weave.npc.v1 import npc_pb2
from weave_cli.diagnosis.why.facts import Case, End, Place
from weave_client import Cause, Path
from weave_model import nat_remedies
from weave_model.footprint import FOOTPRINT

# Words of the router and of `weave verify` for ENETUNREACH.
_NO_ROUTE = ("there is no route", "network is unreachable")
_OWN_FIREWALL = "Change the firewall of this node that has this chain"
_ENCRYPTION = "Compare `weave encryption status` on the two nodes"
_OF_PATHS = {
    Cause.NO_ADDRESS: "Give the two nodes an address of the same family, and each its own",
    Cause.NEEDS_ENCRYPTION: _ENCRYPTION,
    Cause.MODE_UNKNOWN: _ENCRYPTION,
    Cause.TOO_NARROW: "Raise the MTU of the network between the two nodes",
    Cause.REFUSED_HERE: _OWN_FIREWALL,
    Cause.PROBES_REFUSED: _OWN_FIREWALL,
    Cause.NAT_UNENCRYPTED: nat_remedies.ENCRYPT,
    Cause.NAT_WITHOUT_RELAY: nat_remedies.ADD_RELAY,
    Cause.NAT_BLOCKED: nat_remedies.OPEN_PORTS,
}


def of_node(case: Case, end: End | None = None) -> str:
    """For something that the router keeps on the node of `end`. Without an end: on this node."""
    if _is_router_down(case, end):
        return "Start the router of this node, which restores it"
    node = case.node_of(end) if end else "this node"
    return (
        "The router restores it, unless it runs with `--drift=observe`."
        f" If it stays, `weave status` on {node} shows what another program has changed"
    )


def of_pod(case: Case, pod: End) -> str:
    """For an interface, address or default route that a pod has lost."""
    is_pod = pod.item is not None and pod.item.attachment.workload.namespace
    renew = "delete the pod" if is_pod else "restart the container or attach it again"
    if _is_router_down(case, pod):
        return f"{of_node(case, pod)}. If it stays, {renew}"
    return f"If the router does not restore it, {renew}, so that it gets a complete interface"


def of_forwarding(case: Case, pod: End, setting: str) -> str:
    """A new pod would not change a setting of the node."""
    return (
        f"Run `sysctl -w {setting}=1` on {case.node_of(pod)},"
        " and remove what turns it off, such as a line in /etc/sysctl.d"
    )


def of_refusal_in_pod(case: Case, pod: End, refusal: str) -> str:
    """`refusal`: why the kernel has no way for a packet in the pod."""
    if refusal in _NO_ROUTE:
        return of_pod(case, pod)
    return "Remove that route or rule in the pod: see `ip route show table all` there"


def of_refusal(case: Case, refusal: str, end: End | None = None) -> str:
    """The same on the node of `end`."""
    if refusal in _NO_ROUTE:
        return f"A route of weave-net is missing. {of_node(case, end)}"
    node = case.node_of(end) if end else "this node"
    remedy = f"Find the foreign entry with `ip rule` and `ip route show table all` on {node}"
    remedy += ", and remove it"
    return f"{remedy}, or set rp_filter to 2" if "rp_filter" in refusal else remedy


def of_wrong_route(case: Case, destination: End, end: End | None = None) -> str:
    """Packets take another device on the node of `end`. They also do if our route is gone."""
    node = case.node_of(end) if end else "this node"
    return (
        f"`ip route get fibmatch {destination.bare}` and `ip rule` on {node} show it."
        " Remove a foreign one, or exempt the pod CIDR from it."
        f" If it is the default route, one of weave-net is missing. {of_node(case, end)}"
    )


def of_policy(denial: npc_pb2.Denial.ValueType, otherwise: str) -> str:
    """`otherwise` is for a connection that no rule allows."""
    if denial == npc_pb2.DENIAL_UNKNOWN_POD:
        return "If that pod has just started, try again. Otherwise change that rule"
    if denial == npc_pb2.DENIAL_DENY_RULE:
        return (
            "Change that rule, or put an Accept rule before it."
            " No NetworkPolicy overrides the Admin tier"
        )
    return otherwise


def of_path(path: Path, *, has_wireguard: bool) -> str:
    """For a path that has failed, although the agents reach each other."""
    # WireGuard changes between two ports with each key rotation.
    ports = FOOTPRINT.wireguard_ports if has_wireguard else (FOOTPRINT.vxlan_port,)
    silent = f"Open UDP {' and '.join(map(str, ports))} between the two nodes, in both directions"
    return _OF_PATHS.get(path.cause, silent)


def _is_router_down(case: Case, end: End | None) -> bool:
    """The router of another node has answered, or nothing were known of its kernel."""
    return case.is_offline and (end is None or end.place is not Place.REMOTE_POD)
