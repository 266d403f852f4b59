"""Finds the kernel options that a node needs and this kernel lacks.

Few kernels show their configuration, and a module that it lists may not be installed. So each
option is tried, in a network namespace that ends afterwards.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from weave_model.prefix import Family
from weave_netlink import conntrack
from weave_netlink.nftables import Kind, Messages
from weave_netlink.socket import NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_router.core.state import Link, LinkKind
from weave_router.kernel.firewall import features
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.netlink import links, rules
from weave_router.kernel.pods import namespace

# The only one without which pods still run.
CONNTRACK_NETLINK = "CONFIG_NF_CT_NETLINK"
_NF_TABLES = "CONFIG_NF_TABLES"


def lacking(parts: Mapping[str, str] = features.NEEDED) -> list[str]:
    """The missing options. `parts`: those of nftables. Raises OSError if it cannot try them."""
    with namespace.create() as empty:
        return namespace.run_inside(empty, lambda: [*_of_routing(), *_of_netfilter(parts)])


def _of_routing() -> Iterator[str]:
    with NetlinkSocket() as kernel:
        for kind in (LinkKind.BRIDGE, LinkKind.VETH, LinkKind.VXLAN):
            # Each driver refuses this hardware address, so no device is created.
            request = links.create(Link("probe", kind, bytes(6), 1500))
            if _error_of(partial(kernel.execute_all, [request])) == errno.EOPNOTSUPP:
                yield f"CONFIG_{kind.name}"
        if _error_of(partial(kernel.dump, rules.dump(Family.IPV4))) == errno.EOPNOTSUPP:
            yield "CONFIG_IP_MULTIPLE_TABLES"


def _of_netfilter(parts: Mapping[str, str]) -> list[str]:
    if _error_of(lambda: TransactionSocket().close()) == errno.EPROTONOSUPPORT:
        return [_NF_TABLES]
    probe = Messages("probe")
    with TransactionSocket() as kernel:
        # EINVAL is the answer for an unknown subsystem.
        if _error_of(partial(kernel.dump, probe.dump(Kind.GET_TABLE))) == errno.EINVAL:
            return [_NF_TABLES]
        hooked = [probe.table(), probe.chain("probe", hook=(0, 0))]
        if _error_of(partial(kernel.commit, hooked)) in (errno.EOPNOTSUPP, errno.ENOENT):
            return ["CONFIG_NF_TABLES_INET"]
        can_list = _error_of(partial(kernel.dump, conntrack.dump())) != errno.EINVAL
    with contextlib.closing(Nftables()) as nft:
        return features.lacking(nft, parts) + ([] if can_list else [CONNTRACK_NETLINK])


def _error_of(attempt: Callable[[], object]) -> int | None:
    """Raises OSError for a missing right, which says nothing about the kernel."""
    try:
        attempt()
    except OSError as error:
        if error.errno == errno.EPERM:
            raise
        return error.errno
    return None
