"""Reads the errors that the rules copy, and makes the kernel forget what others have taught it."""

from __future__ import annotations

import logging
import struct
from collections.abc import Iterator
from pathlib import Path

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.features.too_big.core import message
from weave_router.features.too_big.core.rules import LOG_GROUP
from weave_router.kernel import sysctl
from weave_router.kernel.firewall import features
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.netlink import routes

# linux/netfilter/nfnetlink_log.h
_CONFIG = 4 << 8 | 1
_BIND = wire.u8(1, 1)
_COPY_HEADERS = wire.attribute(2, struct.pack(">IBx", message.NEEDED_BYTES, 2))
_AT_ONCE = wire.attribute(5, struct.pack(">I", 1))
_IN_DEVICE, _PAYLOAD = 4, 9
_LOOPBACK = (1).to_bytes(4)

log = logging.getLogger(__name__)


class ErrorLog(NetlinkSocket):
    """The log group of `core.rules`."""

    def __init__(self) -> None:
        super().__init__(NETLINK_NETFILTER)

    def listen(self) -> None:
        """Raises OSError if the kernel has no such log, or another program has the group."""
        payload = struct.pack(">BBH", 0, 0, LOG_GROUP) + _BIND + _COPY_HEADERS + _AT_ONCE
        self.execute_all([wire.Request(_CONFIG, 0, payload, f"NFLOG group {LOG_GROUP}")])
        self._socket.setblocking(False)

    def read(self) -> Iterator[message.TooBig]:
        """Some errors. Raises OSError if others were lost."""
        for each in self._receive():
            found = wire.parse_attributes(each.payload, 4)
            is_own = found.get(_IN_DEVICE) == _LOOPBACK
            if error := message.parse(found.get(_PAYLOAD, b""), is_own=is_own):
                yield error


def open_log(nft: Nftables) -> ErrorLog | None:
    """A log that listens. None: the kernel cannot copy the errors, and a warning says why."""
    errors = ErrorLog()
    try:
        errors.listen()
        refusal = features.refusal(nft, f"chain c {{ log group {LOG_GROUP}; }}")
    except OSError as error:
        refusal = str(error)
    if not refusal:
        return errors
    errors.close()
    reason = f"it needs `log` of nftables and NFLOG group {LOG_GROUP}: {refusal}"
    log.warning("ICMP errors start no probe of the MTU", extra={"reason": reason})
    return None


def forget_path_mtu(destination: Prefix, proc_sys: Path) -> None:
    """Removes the MTU that the kernel has cached for a host. For IPv4 it can only remove those of
    all hosts, which it then learns again. Raises OSError."""
    if destination.family is Family.IPV4:
        sysctl.write("net/ipv4/route/flush", "1", proc_sys)
        return
    with NetlinkSocket() as netlink:
        found = netlink.get(routes.get(destination))
        netlink.execute_all([routes.remove_cached(destination, found)])
