"""Rules of iptables that Weave Net or flannel left in nftables.

They contain the range of pods, so they would still translate packets from outside.
"""

from __future__ import annotations

import struct

from weave_netlink import wire
from weave_netlink.nftables import Kind
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import objects
from weave_router.kernel.firewall.objects import Chain, Rule

# The prefixes of all their chains, and the comments of their rules in other chains.
WEAVE, FLANNEL = ALL = ("WEAVE", "FLANNEL-")
COMMENTS = ("Block non-local access to Weave Net", "flanneld ")
# The chains of kube-router's policy controller, which k3s contains, and the comment of a rule that
# some releases put into the built-in chains. They are not in ALL: kube-router also runs on its own.
KUBE_ROUTER = (
    *("KUBE-ROUTER-INPUT", "KUBE-ROUTER-FORWARD", "KUBE-ROUTER-OUTPUT"),
    *("KUBE-POD-FW-", "KUBE-NWPLCY-"),
)
KUBE_ROUTER_COMMENT = "rule to explicitly ACCEPT traffic that comply to network policies"
# Weave Net marks the packets that IPsec must encrypt.
IPSEC_MARK = struct.pack("=I", 0x20000)
_FAMILIES = {"ip", "ip6"}
# flannel has these in its nftables mode.
_FLANNEL_TABLES = ("flannel-ipv4", "flannel-ipv6")


def chains(kernel: TransactionSocket, prefixes: tuple[str, ...]) -> list[Chain]:
    """The chains of these networks. Raises OSError."""
    return [
        c
        for c in objects.chains(kernel)
        if c.family in _FAMILIES
        if c.name.startswith(prefixes) or (FLANNEL in prefixes and c.table in _FLANNEL_TABLES)
    ]


def remove(kernel: TransactionSocket, prefixes: tuple[str, ...] = (WEAVE,)) -> list[str]:
    """Removes the chains and rules of these networks at once, and returns the names of the chains.

    Raises OSError.
    """
    found = chains(kernel, prefixes)
    whole = {(c.family, c.table) for c in found if c.table in _FLANNEL_TABLES}
    of_weave = {(c.family, c.table) for c in found if c.name.startswith(WEAVE)}
    tables = {(c.family, c.table) for c in found} - whole
    if FLANNEL in prefixes:
        # Its older releases have no chains.
        tables |= {(family, table) for family in _FAMILIES for table in ("filter", "nat")}
    known = dict(zip(ALL, COMMENTS, strict=True)) | {KUBE_ROUTER[0]: KUBE_ROUTER_COMMENT}
    comments = [known[prefix].encode() for prefix in prefixes if prefix in known]
    requests = [
        objects.rule_removal(*table, rule)
        for table in tables
        for rule in objects.rules(kernel, *table)
        if rule.chain.startswith(prefixes)
        or rule.verdict[1].startswith(prefixes)
        or any(comment in rule.notes + rule.body for comment in comments)
        or (table in of_weave and _is_of_weave(rule))
    ]
    requests += [
        objects.request(Kind.DELETE_CHAIN, c.family, c.table, wire.text(3, c.name))
        for c in found
        if c.table not in _FLANNEL_TABLES
    ]
    requests += [objects.request(Kind.DELETE_TABLE, *table) for table in whole]
    kernel.commit(requests)
    return sorted(map(str, found))


def _is_of_weave(rule: Rule) -> bool:
    """Whether a rule is only for packets of its bridge, or for those with its IPsec mark."""
    if rule.chain == "OUTPUT":
        # iptables writes the mark as a match or as a comparison, depending on its version.
        has_mark = IPSEC_MARK * 2 in rule.body or wire.attribute(1, IPSEC_MARK) in rule.body
        return has_mark and wire.text(1, "policy") in rule.body
    return rule.chain == "FORWARD" and any(
        name == "cmp" and not objects.number(parts[2]) and parts[3] == wire.text(1, "weave")
        for name, parts in rule.expressions
    )
