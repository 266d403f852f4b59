"""Isolated subnets: their containers talk with each other, their own host and the outside.

A node knows only the subnets of its own containers. So multicast from a subnet crosses nodes with
a TTL of its own, and a node without that subnet drops it.
"""

from __future__ import annotations

from collections.abc import Collection

from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.rules import multicast
from weave_router.core.rules.expressions import HEADER, Chains, hook

_TTL = {Family.IPV4: "ip ttl", Family.IPV6: "ip6 hoplimit"}
_SCOPED = 1


def with_guards(chains: Chains, members: Collection[tuple[str, Prefix]]) -> Chains:
    """The chains with the rules for these links and their subnets."""
    subnets, found = sorted({subnet for _, subnet in members}), dict(chains)
    if "from_groups" in chains:
        scopes = [_foreign_scope(family, subnets) for family in Family]
        found["from_groups"] = "", [*scopes, *chains["from_groups"][1]]
    if not members:
        return found
    # ICMP errors, such as those about the MTU, may come from any node.
    sent, delivered = [], ["meta l4proto { 1, 58 } ct state related accept"]
    for subnet in subnets:
        f, ip = subnet.family, HEADER[subnet.family]
        links = ", ".join(sorted(f'"{link}"' for link, its in members if its == subnet))
        other_source = f"{ip} saddr @universe{f} {ip} saddr != {subnet} fib saddr type != local"
        copy = f"{ip} saddr {subnet} {multicast.TO_GROUP[f]}"
        sent += [f"iifname {{ {links} }} {ip} daddr @universe{f} {ip} daddr != {subnet} drop"]
        delivered += [
            f"oifname {{ {links} }} {other_source} drop",
            f"{copy} oifgroup {naming.POD_GROUP} oifname != {{ {links} }} drop",
            f'{copy} oifname "{multicast.DEVICE}" {_TTL[f]} set {_SCOPED}',
        ]
    found["from_subnet"] = hook("filter", "forward", -290), sent
    # Copies of multicast do not pass the forward hook.
    found["to_subnet"] = hook("filter", "postrouting", -290), delivered
    return found


def _foreign_scope(family: Family, subnets: Collection[Prefix]) -> str:
    others = (f"{HEADER[family]} saddr != {each}" for each in subnets if each.family is family)
    return " ".join([f"{_TTL[family]} {_SCOPED}", *others, "drop"])
