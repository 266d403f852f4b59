"""The devices and routes of an old network. All functions raise OSError."""

from __future__ import annotations

import errno
import re
from collections.abc import Collection, Iterator

from weave_kubernetes.old_networks import REMAINS
from weave_model.errors import Conflict
from weave_model.prefix import Prefix, overlap
from weave_netlink import addresses, generic, wire
from weave_netlink.socket import NetlinkSocket
from weave_router.core import naming
from weave_router.core.state import MAIN_TABLE
from weave_router.kernel.netlink import links, routes
from weave_router.kernel.netlink.links import FoundLink

_NAMES = re.compile("|".join(REMAINS.devices))
_SHARED = (*REMAINS.shared_devices, *REMAINS.kernel_devices)
_RTPROT_BOOT = 3
# linux/openvswitch.h
_OVS_DP_CMD_DEL, _OVS_VERSION, _OVS_DP_ATTR_NAME = 2, 2, 1
_MAX_NAMED = 8


def unused(
    kernel: NetlinkSocket, ranges: Collection[Prefix], bare: Collection[str] = ()
) -> list[FoundLink]:
    """The devices of the old network. Raises Conflict if it has pods, or they have other ranges.

    The devices in `bare` also count without any address.
    """
    everything = [links.decode(message) for message in kernel.dump(links.dump())]
    held = [a for a in map(addresses.decode, kernel.dump(addresses.dump())) if a and not a.scope]
    old: dict[int, FoundLink] = {}
    for device in everything:
        own = [each.address for each in held if each.index == device.index]
        if _NAMES.fullmatch(device.name) and not naming.is_own_device(device.name):
            if own and not overlap(own, ranges):
                raise Conflict(
                    f"the device {device.name} has the address {own[0]}, which is outside the "
                    "ranges of the migration: correct migration-from, or delete the device"
                )
            old[device.index] = device
        elif device.name in _SHARED and overlap(own, ranges) if own else device.name in bare:
            old[device.index] = device
    ports = [d.name for d in everything if d.master in old and d.index not in old]
    routed = [
        d.name for d in everything if d.kind == "veth" and d.name.startswith(REMAINS.pod_links)
    ]
    if pods := sorted(ports + routed):
        named = ", ".join(pods[:_MAX_NAMED])
        raise Conflict(f"the old network still has pods on this node ({named}): restart them")
    return list(old.values())


def remove(kernel: NetlinkSocket, device: FoundLink) -> None:
    """Removes a device with its routes."""
    if device.name in REMAINS.kernel_devices:
        held = filter(None, map(addresses.decode, kernel.dump(addresses.dump())))
        own = [each for each in held if each.index == device.index]
        removals = [addresses.remove(a.index, a.address, a.length, device.name) for a in own]
        kernel.execute_all([links.bring_down(device.index, device.name), *removals])
        return
    if device.kind != "openvswitch":
        kernel.execute_all([links.remove(device.name)])
        return
    # rtnetlink cannot remove a datapath.
    with NetlinkSocket(generic.NETLINK_GENERIC) as switch:
        family = generic.family(switch, "ovs_datapath")
        assert family is not None
        body = bytes(4) + wire.text(_OVS_DP_ATTR_NAME, device.name)
        request = generic.request(family, _OVS_DP_CMD_DEL, _OVS_VERSION, body, device.name)
        switch.execute_all([request])


def remove_routes(kernel: NetlinkSocket, old: Prefix, peers: Collection[Prefix]) -> Iterator[str]:
    """Removes and names the routes to parts of a range that no device of the old network has.

    Those of flannel's host-gw have the protocol of an administrator's routes, and lead to a peer.
    """
    for message in kernel.dump(routes.dump(old.family)):
        route = routes.decode(message)
        if route is None or route.table != MAIN_TABLE or not old.contains(route.destination):
            continue
        is_plain = route.protocol == _RTPROT_BOOT and old != route.destination
        if route.protocol in REMAINS.route_protocols or (is_plain and route.gateway in peers):
            name = f"route {route.destination}"
            request = wire.Request(routes.RTM_DELROUTE, 0, message.payload, name, (errno.ESRCH,))
            kernel.execute_all([request])
            yield name
