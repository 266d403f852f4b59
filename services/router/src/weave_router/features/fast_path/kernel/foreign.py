"""Finds devices where other programs limit, count or filter packets. The fast path would bypass
them, so it leaves these devices alone."""

from __future__ import annotations

from weave_netlink.socket import NetlinkSocket
from weave_router.kernel.firewall import device_chains
from weave_router.kernel.netlink import queues

_INGRESS = {"ingress", queues.CLSACT}
# The queue of a virtual device without a configuration.
_NONE = "noqueue"


def kinds(rtnetlink: NetlinkSocket) -> dict[int, set[str]]:
    """The kinds of the queueing disciplines of each device, by its index. Raises OSError."""
    found: dict[int, set[str]] = {}
    for message in rtnetlink.dump(queues.dump()):
        index, kind = queues.decode(message)
        found.setdefault(index, set()).add(kind)
    return found


def filtered() -> set[str]:
    """The devices with a chain of their own. "": such a chain names a pattern. Raises OSError."""
    return {device for chain in device_chains.foreign() for device in chain.devices}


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
