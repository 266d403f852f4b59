"""Whether portmap can write its rules on this kernel.

portmap takes iptables whenever that program answers. The program also answers on a kernel without
nft_compat and the xt_ modules, but then refuses each rule, and the pod does not start.
"""

from __future__ import annotations

import errno
import socket
from pathlib import Path

from weave_netlink import wire
from weave_netlink.nftables import SUBSYSTEM, Kind
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket
from weave_netlink.wire import Request

# The revisions of what portmap's rules have. IPv6 has them in the same modules.
_MATCHES = {"addrtype": 1, "comment": 0, "mark": 1, "multiport": 1}
_TARGETS = {"DNAT": 1, "MARK": 2, "MASQUERADE": 0}
# linux/netfilter/nf_tables_compat.h. The kernel loads the module that a question names.
_COMPAT_GET, _NAME, _REVISION, _IS_TARGET = 11 << 8, 1, 2, 3
# The kernel lacks the object, or the whole subsystem.
_ABSENT = (errno.ENOENT, errno.EINVAL)
_LEGACY_TABLES = Path("/proc/thread-self/net/ip_tables_names")
_NFT_TABLE = "cni_hostport"


def are_missing() -> bool:
    """False in doubt, and if portmap may have rules here that need no nft_compat: it must stay to
    remove them. The answer holds until the next boot, or until modules are installed. Blocks."""
    try:
        with NetlinkSocket(NETLINK_NETFILTER) as kernel:
            if all(_has(kernel, _extension(name)) for name in _MATCHES | _TARGETS):
                return False
            if any(_has(kernel, _table(family)) for family in (socket.AF_INET, socket.AF_INET6)):
                return False
        return not (_LEGACY_TABLES.exists() and "nat" in _LEGACY_TABLES.read_text().split())
    except OSError:
        return False


def _has(kernel: NetlinkSocket, question: Request) -> bool:
    try:
        kernel.get(question)
    except NetlinkError as error:
        if error.errno not in _ABSENT:
            raise
        return False
    return True


def _extension(name: str) -> Request:
    numbers = {_REVISION: (_MATCHES | _TARGETS)[name], _IS_TARGET: int(name in _TARGETS)}
    fields = b"".join(wire.attribute(kind, value.to_bytes(4)) for kind, value in numbers.items())
    return Request(_COMPAT_GET, 0, _head(socket.AF_INET) + wire.text(_NAME, name) + fields)


def _table(family: int) -> Request:
    return Request(SUBSYSTEM << 8 | Kind.GET_TABLE, 0, _head(family) + wire.text(_NAME, _NFT_TABLE))


def _head(family: int) -> bytes:
    return bytes((family, 0, 0, 0))
