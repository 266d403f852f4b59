"""Finds devices where other programs limit, count or filter packets. The fast path would bypass
them, so it leaves these devices alone."""

from __future__ import annotations

from collections.abc import Mapping

from weave_netlink.socket import NetlinkSocket
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.netlink import queues

_INGRESS = {"ingress", queues.CLSACT}
_DEVICE_HOOKS = ("ingress", "egress")
# The queue of a virtual device without a configuration.
_NONE = "noqueue"


def kinds(rtnetlink: NetlinkSocket) -> dict[int, set[str]]:
    """The kinds of the queueing disciplines of each device, by its index. Raises OSError."""
    found: dict[int, set[str]] = {}
    for message in rtnetlink.dump(queues.dump()):
        index, kind = queues.decode(message)
        found.setdefault(index, set()).add(kind)
    return found


def filtered(nft: Nftables) -> set[str]:
    """The devices with a chain of their own. "": such a chain names no device. Raises
    NftablesError."""
    found: set[str] = set()
    for item in nft.run_json("list chains"):
        chain: Mapping[str, object] = item.get("chain", {})
        # Chains of the family inet may have these hooks, too.
        if chain.get("hook") in _DEVICE_HOOKS:
            devices = chain.get("dev", "")
            found |= set(devices) if isinstance(devices, list) else {str(devices)}
    return found


def at_pod(name: str, kinds: set[str], filters: set[str]) -> str:
    """Why the port of a pod, or the tunnel device, is left alone. Empty: it is not."""
    if other := sorted(kinds - {_NONE}):
        return f"it has the queueing discipline {other[0]}"
    return _at_any(name, filters)


def at_uplink(name: str, kinds: set[str], filters: set[str]) -> str:
    """Why the device to other nodes is left alone. Packets on their way out pass its queue."""
    if kinds & _INGRESS:
        return "other programs filter packets that arrive there"
    return _at_any(name, filters)


def _at_any(name: str, filters: set[str]) -> str:
    return "a chain of nftables may belong to it" if filters & {name, ""} else ""
