"""Reads the kernel with pyroute2, which shares no code with the services (docs/adr/0005).

It is imported only when needed, because that takes longer than most other commands.
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable, Mapping
from typing import Any

from pyroute2 import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from weave_cli.diagnosis.verify.seen import Hop, Seen
from weave_model.prefix import Family, Prefix

_AF = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}
_UNICAST, _LOCAL = 1, 2
# Types of routes: linux/rtnetlink.h.
_REFUSING = {6: "a blackhole route", 7: "an unreachable route", 8: "a route that prohibits it"}
_NO_ROUTE = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EACCES, errno.EINVAL)

# VXLAN device -> hardware address -> the end of the tunnel
_Ends = Mapping[str, Mapping[str, Prefix]]


def look(destinations: Iterable[Prefix]) -> Seen:
    """Asks the kernel where it sends packets to these addresses. Leaves out the tables.

    The work grows with the number of destinations, not with the number of routes.
    """
    with IPRoute() as kernel:
        links = list(kernel.get_links())
        names = {link["index"]: link.get_attr("IFLA_IFNAME") for link in links}
        neighbours = {
            (names.get(entry["ifindex"], ""), Prefix.parse(entry.get_attr("NDA_DST"))): mac
            for family in _AF.values()
            for entry in kernel.get_neighbours(family=family)
            if (mac := entry.get_attr("NDA_LLADDR"))
        }
        ends = _tunnel_ends(kernel, links)
        return Seen(
            devices={names[link["index"]]: link["state"] == "up" for link in links},
            addresses=frozenset(
                Prefix.parse(entry.get_attr("IFA_LOCAL") or entry.get_attr("IFA_ADDRESS"))
                for entry in kernel.get_addr()
            ),
            neighbours=neighbours,
            hops={each: _hop(kernel, each, names, neighbours, ends) for each in destinations},
        )


def _tunnel_ends(kernel: Any, links: Iterable[Any]) -> _Ends:
    entries = list(kernel.fdb("dump"))
    return {
        link.get_attr("IFLA_IFNAME"): {
            entry.get_attr("NDA_LLADDR"): Prefix.parse(end)
            for entry in entries
            if entry["ifindex"] == link["index"] and (end := entry.get_attr("NDA_DST"))
        }
        for link in links
        if link.get_nested("IFLA_LINKINFO", "IFLA_INFO_KIND") == "vxlan"
    }


def _hop(
    kernel: Any,
    destination: Prefix,
    names: Mapping[int, str],
    neighbours: Mapping[tuple[str, Prefix], str],
    ends: _Ends,
) -> Hop:
    try:
        text = str(destination).partition("/")[0]
        (route, *_) = kernel.route("get", dst=text, family=_AF[destination.family])
    except NetlinkError as error:
        if error.code not in _NO_ROUTE:
            raise
        return Hop(refusal=os.strerror(error.code).lower())
    if route["type"] not in (_UNICAST, _LOCAL):
        return Hop(refusal=_REFUSING.get(route["type"], f"a route of type {route['type']}"))
    device = names.get(route.get_attr("RTA_OIF"), "")
    via = route.get_attr("RTA_VIA")
    gateway = via["addr"] if via else route.get_attr("RTA_GATEWAY")
    if gateway is None:
        return Hop(device)
    address = Prefix.parse(gateway)
    mac = neighbours.get((device, address), "")
    return Hop(device, ends[device].get(mac) if device in ends else address, gateway=address)
