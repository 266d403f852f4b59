"""The addresses of this host (rtnetlink, RTM_GETADDR)."""

from __future__ import annotations

from weave_model.prefix import Prefix
from weave_netlink import addresses
from weave_netlink.socket import NetlinkSocket


def host_addresses() -> frozenset[Prefix]:
    """All addresses of both families in the network namespace of this thread. Raises OSError."""
    with NetlinkSocket() as netlink:
        found = map(addresses.decode, netlink.dump(addresses.dump()))
        return frozenset(each.address for each in found if each)
