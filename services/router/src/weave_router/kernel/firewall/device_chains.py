"""Chains of nftables that belong to one device. Packets meet them before and after all others."""

from __future__ import annotations

from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.kernel.firewall import gateway, objects


def foreign() -> list[objects.Chain]:
    """Those of other programs. Raises OSError."""
    with NetlinkSocket(NETLINK_NETFILTER) as kernel:
        chains = [*objects.chains(kernel, "inet"), *objects.chains(kernel, "netdev")]
    return [
        chain for chain in chains if chain.devices and (chain.family, chain.table) != gateway.TABLE
    ]


def chains_of(device: str) -> list[str]:
    """Their names: "netdev guard in". Raises OSError."""
    return [str(chain) for chain in foreign() if chain.devices & {device, ""}]
