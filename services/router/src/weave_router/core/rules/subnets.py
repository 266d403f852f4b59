"""Isolated subnets: their containers talk with each other, their own host and the outside.

A node knows only the subnets of its own containers. So multicast from a subnet crosses nodes with
a TTL of its own, and a node without that subnet drops it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, drop
from weave_router.core.rules.expressions import HEADER, TO_GROUP, hook

_TTL = {Family.IPV4: "ip ttl", Family.IPV6: "ip6 hoplimit"}
_SCOPED = 1
_ISOLATED = "a subnet is isolated from the rest of the pod network"

# The link of a pod, and a subnet that isolates it.
Members = Collection[tuple[str, Prefix]]


def chains(members: Members) -> Iterator[Chain]:
    """The chains that isolate these links. Without members there are none."""
    if members:
        yield Chain("from_subnet", list(_from_subnet(members)), hook("filter", "forward", -290))
        # Copies of multicast do not pass the forward hook.
        yield Chain("to_subnet", list(_to_subnet(members)), hook("filter", "postrouting", -290))


def foreign_scopes(members: Members) -> Iterator[str]:
    """For `from_groups`: drops multicast from subnets that this node does not have."""
    for f in Family:
        others = (f"{HEADER[f]} saddr != {each}" for each in _links(members) if each.family is f)
        yield drop(" ".join([f"{_TTL[f]} {_SCOPED}", *others]), _ISOLATED)


def _from_subnet(members: Members) -> Iterator[str]:
    for subnet, links in _links(members).items():
        f, ip = subnet.family, HEADER[subnet.family]
        yield drop(f"iifname {links} {ip} daddr @universe{f} {ip} daddr != {subnet}", _ISOLATED)


def _to_subnet(members: Members) -> Iterator[str]:
    # ICMP errors, such as those about the MTU, may come from any node.
    yield "meta l4proto { 1, 58 } ct state related accept"
    for subnet, links in _links(members).items():
        f, ip = subnet.family, HEADER[subnet.family]
        other_source = f"{ip} saddr @universe{f} {ip} saddr != {subnet} fib saddr type != local"
        copy = f"{ip} saddr {subnet} {TO_GROUP[f]}"
        yield drop(f"oifname {links} {other_source}", _ISOLATED)
        yield drop(f"{copy} oifgroup {naming.POD_GROUP} oifname != {links}", _ISOLATED)
        yield f'{copy} oifname "{naming.GROUPS_DEVICE}" {_TTL[f]} set {_SCOPED}'


def _links(members: Members) -> dict[Prefix, str]:
    """The subnets in order, each with its links in the syntax of nft."""
    return {
        subnet: "{ "
        + ", ".join(sorted(f'"{link}"' for link, its in members if its == subnet))
        + " }"
        for subnet in sorted({subnet for _, subnet in members})
    }
