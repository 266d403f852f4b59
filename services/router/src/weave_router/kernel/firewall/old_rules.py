"""Rules of iptables that Weave Net left in nftables.

They contain the range of pods, so they would still translate packets from outside.
"""

from __future__ import annotations

from weave_netlink import wire
from weave_netlink.nftables import Kind
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import objects

# The prefix of all chains of Weave Net and its policy controller.
_PREFIX = "WEAVE"
_FAMILIES = {"ip", "ip6"}


def remove(kernel: TransactionSocket) -> list[str]:
    """Removes the chains and all rules that lead to them, and returns the names of the chains.

    Raises OSError.
    """
    chains = [
        c for c in objects.chains(kernel) if c.family in _FAMILIES and c.name.startswith(_PREFIX)
    ]
    requests = [
        objects.rule_removal(family, table, rule)
        for family, table in {(chain.family, chain.table) for chain in chains}
        for rule in objects.rules(kernel, family, table)
        if rule.chain.startswith(_PREFIX) or rule.verdict[1].startswith(_PREFIX)
    ]
    requests += [
        objects.request(Kind.DELETE_CHAIN, c.family, c.table, wire.text(3, c.name)) for c in chains
    ]
    kernel.commit(requests)
    return sorted(map(str, chains))
