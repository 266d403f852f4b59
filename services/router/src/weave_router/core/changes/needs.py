"""Tells which kernel objects all pods need. A node can be ready without the others."""

from __future__ import annotations

from weave_router.core import naming
from weave_router.core.changes.diff import Add, Change, LoadRuleset, Operation, UpdateSets
from weave_router.core.state import Address, Link, LinkKind, Sysctl

# Sets about single peers. The other sets concern all pods.
_PEER_SETS = ("peers", "remote", "relayed", "direct", "ends", "spare", "reopened")
_FORWARDING = ("net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding")


def is_needed(operation: Operation) -> bool:
    """Whether all pods of the node need it. False if it serves one peer, one pod or probes."""
    match operation:
        case LoadRuleset():
            return True
        case UpdateSets(_, added):
            return any(not name.startswith((*_PEER_SETS, "bindings")) for name in added)
        case Add(Link() as link) | Change(_, Link() as link):
            return link.kind not in (LinkKind.VETH, LinkKind.WIREGUARD)
        case Add(Sysctl(path)) | Change(_, Sysctl(path)):
            return path in _FORWARDING
        case Add(Address() as address) | Change(_, Address() as address):
            return not address.link_scope or address.prefix == naming.GATEWAY_IPV4
        case _:
            return False
