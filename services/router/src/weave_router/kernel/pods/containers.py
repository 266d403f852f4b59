"""The routes that containers need beyond those of pods, because they often have other networks.

The routes have our protocol, so they do not pass for those of a further interface. Refusals do not
count: a container may have changed its network. All functions run in a thread that has entered the
sandbox.
"""

from __future__ import annotations

from weave_model.groups import RANGES
from weave_model.prefix import Family, Prefix
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_router.core import naming
from weave_router.core.attach.sandbox import GATEWAY, Kind, Sandbox, SandboxFound
from weave_router.core.mtu import MIN_IPV6_MTU
from weave_router.core.state import ROUTE_PROTOCOL, Neighbour
from weave_router.kernel.netlink import neighbours, routes
from weave_router.kernel.pods import own_table

# All groups and 255.255.255.255. A route of the container to 224.0.0.0/4 is more specific.
_GROUPS = Prefix.parse("224.0.0.0/3")
# With the index of the interface added. The default subnet comes before isolated ones.
_METRICS = {Kind.CONTAINER: 1, Kind.ISOLATED: 1 << 30}
# Each interface has a route to IPv6 groups with the metric 256.
_IPV6_METRICS = 250
_LINK_LOCAL = Prefix.parse("169.254.0.0/16"), Prefix.parse("fe80::/64")


def lead_groups(socket: NetlinkSocket, index: int, inside: Sandbox) -> None:
    """Makes this interface the one for groups, unless a program chooses another. Idempotent."""
    if inside.kind is Kind.POD:
        return
    for family in (address.family for address in inside.addresses):
        request = to_ipv6_groups(index, inside.kind)
        if family is Family.IPV4:
            metric = _METRICS[inside.kind] + index
            request = routes.by_gateway(
                index, GATEWAY[family], _GROUPS, "groups", metric=metric, protocol=ROUTE_PROTOCOL
            )
        socket.execute([request])


def to_ipv6_groups(index: int, kind: Kind) -> Request:
    """Adds the route for IPv6 groups, with the smallest MTU (RFC 3542 section 11.1)."""
    metric = 2 + index % _IPV6_METRICS if kind is Kind.ISOLATED else 1
    route = RANGES[Family.IPV6], MIN_IPV6_MTU, routes.LOCAL_TABLE, ROUTE_PROTOCOL
    return routes.with_locked_mtu(index, *route, metric=metric)


def complete(socket: NetlinkSocket, index: int, inside: Sandbox, found: SandboxFound) -> None:
    """Adds what Docker cannot set, or what a container has lost. Idempotent. Raises OSError."""
    lead_groups(socket, index, inside)
    if not inside.ranges:
        return
    # Docker needs another gateway for each further interface. Nothing answers for those.
    gateways = {route.gateway for route in found.routes if route.gateway is not None}
    for gateway in gateways - found.neighbours:
        if any(each.contains(gateway) for each in _LINK_LOCAL):
            entry = Neighbour(inside.interface, gateway, naming.GATEWAY_MAC)
            socket.execute([neighbours.set_neighbour(entry, index)])
    addresses = [each for each in inside.addresses if each.family not in found.off]
    ranges = () if inside.kind is Kind.ISOLATED else inside.ranges
    socket.execute(own_table.beside_main(index, addresses, ranges))
