"""Rules of iptables that an old network left in nftables.

They contain the range of pods, so they would still translate packets from outside.
"""

from __future__ import annotations

import re
import struct

from weave_kubernetes.old_networks import weave_net
from weave_kubernetes.old_networks.form import Remains
from weave_netlink import wire
from weave_netlink.nftables import Kind
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import objects
from weave_router.kernel.firewall.objects import Chain, Rule

WEAVE = weave_net.NETWORK.remains
# Weave Net marks the packets that IPsec must encrypt.
IPSEC_MARK = struct.pack("=I", 0x20000)
_FAMILIES = {"ip", "ip6"}


def chains(kernel: TransactionSocket, old: Remains) -> list[Chain]:
    """The chains of these networks. Raises OSError."""
    return [
        c
        for c in objects.chains(kernel)
        if c.table in old.tables or (c.family in _FAMILIES and c.name.startswith(old.chains))
    ]


def remove(kernel: TransactionSocket, old: Remains = WEAVE) -> list[str]:
    """Removes the chains and rules of these networks at once, and returns the names of the chains.

    Raises OSError.
    """
    found = chains(kernel, old)
    whole = {(c.family, c.table) for c in found if c.table in old.tables}
    of_weave = {(c.family, c.table) for c in found if c.name.startswith(WEAVE.chains)}
    tables = {(c.family, c.table) for c in found} - whole
    if old is not WEAVE:
        # Older releases of flannel have no chains.
        tables |= {(family, table) for family in _FAMILIES for table in ("filter", "nat")}
    has_comment = re.compile("|".join(old.comments).encode()).search
    requests = [
        objects.rule_removal(*table, rule)
        for table in tables
        for rule in objects.rules(kernel, *table)
        if rule.chain.startswith(old.chains)
        or rule.verdict[1].startswith(old.chains)
        or has_comment(rule.notes + rule.body)
        or (table in of_weave and _is_of_weave(rule))
    ]
    requests += [
        objects.request(Kind.DELETE_CHAIN, c.family, c.table, wire.text(3, c.name))
        for c in found
        if c.table not in old.tables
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
