"""Finds the traces of network managers on the router's devices. All calls block, and raise OSError.

The router sees no process of the host. But it sees their sockets, and a manager has a packet socket
on each device that it manages.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_netlink import addresses
from weave_netlink.addresses import FoundAddress
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Message, Request
from weave_router.core import naming
from weave_router.kernel.netlink import routes

DHCPCD, NETWORKD, NETWORK_MANAGER = "dhcpcd", "systemd-networkd", "NetworkManager"
_SOCKETS = Path("/proc/thread-self/net")
# By the EtherType of a packet socket, and whether root owns it. networkd also listens for LLDP.
_SIGNS = {
    ("0003", True): DHCPCD,
    ("0800", True): NETWORK_MANAGER,
    ("0800", False): NETWORKD,
    ("88cc", False): NETWORKD,
}
# linux/rtnetlink.h: RTPROT_RA and RTPROT_DHCP; RTPROT_BOOT and RTPROT_STATIC.
_LEARNT, _CONFIGURED = (9, 16), (3, 4)


class ForeignRoute(NamedTuple):
    """`is_learnt`: from DHCP or a router advertisement."""

    device: str
    destination: Prefix
    is_learnt: bool
    payload: bytes


class Traces(NamedTuple):
    """`addresses` has all of the devices, also ours."""

    managers: list[str]
    addresses: list[tuple[str, FoundAddress]]
    routes: list[ForeignRoute]


def traces(devices: frozenset[str]) -> Traces:
    """What these devices have."""
    names = {index: name for index, name in socket.if_nameindex() if name in devices}
    with NetlinkSocket() as kernel:
        held = map(addresses.decode, kernel.dump(addresses.dump()))
        return Traces(
            _managers(names),
            [(names[each.index], each) for each in held if each and each.index in names],
            [
                each
                for family in Family
                for protocol in (*_LEARNT, *_CONFIGURED)
                for message in kernel.dump(routes.dump(family, protocol))
                if (r := routes.decode(message))
                if (r.destination.family, r.protocol) == (family, protocol)
                for each in _through(names, r, message)
            ],
        )


def _through(
    names: Mapping[int, str], route: routes.FoundRoute, message: Message
) -> Iterator[ForeignRoute]:
    """The parts of a route that take these devices."""
    destination = route.destination
    if route.index in names:
        is_learnt = route.protocol in _LEARNT
        yield ForeignRoute(names[route.index], destination, is_learnt, message.payload)
    elif not route.index and destination.family is Family.IPV6:
        # The kernel merges IPv6 routes with one metric, and tells only the protocol of the first.
        # The gateway of a router advertisement is link-local.
        hops = list(routes.merged_hops(message))
        if route.protocol in _CONFIGURED and all(index in names for index, _ in hops):
            # An operator has spread a network over several pods.
            return
        for index, gateway in hops:
            if index in names and gateway and naming.is_link_local(gateway):
                payload = routes.one_hop(route, index, gateway)
                yield ForeignRoute(names[index], destination, True, payload)


def remove(found: Iterable[ForeignRoute], leased: Iterable[FoundAddress]) -> None:
    """Removes routes and addresses. Succeeds if they are gone."""
    gone = errno.ESRCH, errno.ENODEV
    with NetlinkSocket() as kernel:
        kernel.execute_all(
            [
                Request(routes.RTM_DELROUTE, 0, r.payload, f"route {r.destination}", gone)
                for r in found
            ]
            + [addresses.remove(a.index, a.address, a.length, a.address) for a in leased]
        )


def _managers(names: Mapping[int, str]) -> list[str]:
    try:
        rows = [line.split() for line in (_SOCKETS / "packet").read_text().splitlines()[1:]]
    except FileNotFoundError:
        return []
    devices: dict[str, set[str]] = {}
    for _, _, _, kind, index, _, _, user, *_ in rows:
        if int(index) in names and (manager := _SIGNS.get((kind, user == "0"))):
            devices.setdefault(manager, set()).add(index)
    # tcpdump has such a socket, too, but for one device.
    found = {manager for manager, indexes in devices.items() if len(indexes) > 1}
    if DHCPCD in found and b"/dhcpcd" not in (_SOCKETS / "unix").read_bytes():
        found.remove(DHCPCD)
    return sorted(found)
