"""Names the parts of nftables that the router's rules need and the kernel lacks.

The kernel itself only says "No such file or directory".
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping

from weave_router.kernel.firewall.nftables import Nftables, NftablesError

_TABLE = "inet weave-probe"
# The content of a chain that needs the part. No packet meets these rules or matches them.
NEEDED = {
    "CONFIG_NFT_COUNTER": "counter",
    "CONFIG_NFT_CT": "ct state new",
    "CONFIG_NFT_FIB_INET": "fib saddr type local",
    "CONFIG_NFT_LIMIT": "limit rate 1/second",
    "CONFIG_NFT_MASQ": "masquerade",
    "CONFIG_NFT_NAT": "type nat hook postrouting priority 0",
    "CONFIG_NFT_OBJREF": "counter name named",
    "CONFIG_NFT_REJECT_INET with reject in prerouting (Linux 5.9)": (
        "type filter hook prerouting priority 0; meta length 0 reject"
    ),
}


def lacking(nft: Nftables, needed: Mapping[str, str] = NEEDED) -> list[str]:
    """The missing parts. Empty also if no table can be created, which has other causes, too."""
    # One transaction is enough for a complete kernel.
    if not refusal(nft, _chains(*needed.values())) or refusal(nft, ""):
        return []
    return [name for name, rules in needed.items() if refusal(nft, _chains(rules))]


def can_change_packets(nft: Nftables) -> bool:
    """Some kernels forbid it in a user namespace."""
    return os.strerror(errno.EPERM) not in refusal(nft, "chain c { udp dport set 1; }")


def has_labels(nft: Nftables) -> bool:
    """Only network policies and several sites need CONFIG_NF_CONNTRACK_LABELS."""
    return not lacking(nft, {"labels": "ct label set 1"})


def refusal(nft: Nftables, body: str) -> str:
    """Why the kernel refuses a table with this content. Empty: it does not."""
    try:
        nft.run(_TABLE, f"table {_TABLE} {{\n{body}\n}}")
        nft.remove(_TABLE)
    except NftablesError as error:
        return str(error)
    return ""


def _chains(*contents: str) -> str:
    body = "\n".join(f"chain c{number} {{ {rules}; }}" for number, rules in enumerate(contents))
    return f"counter named {{ }}\n{body}" if "counter name" in body else body
