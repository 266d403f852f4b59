"""Opens the log of the errors, and makes the kernel forget what others have taught it."""

from __future__ import annotations

from pathlib import Path

from weave_model.prefix import Family, Prefix
from weave_netlink.socket import NetlinkSocket
from weave_router.features.too_big.core import message
from weave_router.features.too_big.core.rules import LOG_GROUP
from weave_router.kernel import sysctl
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.packet_log import PacketLog, open_log
from weave_router.kernel.netlink import routes


def open_errors(nft: Nftables) -> PacketLog | None:
    """The log with the errors that the rules copy. None: a warning says why there is none."""
    return open_log(nft, LOG_GROUP, message.NEEDED_BYTES, "ICMP errors start no probe of the MTU")


def forget_path_mtu(destination: Prefix, proc_sys: Path) -> None:
    """Removes the MTU that the kernel has cached for a host. For IPv4 it can only remove those of
    all hosts, which it then learns again. Raises OSError."""
    if destination.family is Family.IPV4:
        sysctl.write("net/ipv4/route/flush", "1", proc_sys)
        return
    with NetlinkSocket() as netlink:
        found = netlink.get(routes.get(destination))
        netlink.execute_all([routes.remove_cached(destination, found)])
