"""The routes that Docker gives an interface, before the container's program starts.

Docker adds them without a metric, and fails if one exists. It finds the interface of a gateway by
the route to it, and refuses an address that a route of another network contains. The router later
adds what Docker cannot: see `weave_router.kernel.pods.containers`.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address, ip_interface

from weave_host.core.addresses import GATEWAYS, family, single
from weave_host.plugin_server import Json

_NEXT_HOP, _CONNECTED = 0, 1
# All groups and 255.255.255.255. The router's route with a smaller MTU is more specific.
_GROUPS = "224.0.0.0/3"
_PREFERRED_GROUPS = "224.0.0.0/4", "255.255.255.255/32"
# Far from the link-local addresses that clouds use.
_FURTHER_GATEWAYS = {4: "169.254.64.0", 6: "fe80::1:0"}
_FURTHER_COUNT = 1 << 14


def of_interface(addresses: Iterable[str], further: int, *, is_isolated: bool) -> Json:
    """The gateways and routes for the answer to Join. `addresses` have their prefix lengths.

    `further` is 0 for the container's first interface of this driver, and otherwise its index.
    """
    answer: Json = {}
    routes = answer["StaticRoutes"] = []
    for address in addresses:
        version = family(address)
        gateway = GATEWAYS[version]
        if further:
            gateway = str(ip_address(_FURTHER_GATEWAYS[version]) + further % _FURTHER_COUNT)
        answer["Gateway" if version == 4 else "GatewayIPv6"] = gateway
        # No neighbour is on the link. The halves of the subnet hide the route that says so.
        on_link, behind = [single(gateway)], [*map(str, ip_interface(address).network.subnets())]
        if version == 4 and not further:
            behind.append(_GROUPS)
        elif version == 4 and not is_isolated:
            on_link += _PREFERRED_GROUPS
        routes += [{"Destination": each, "RouteType": _CONNECTED} for each in on_link]
        routes += [{"Destination": d, "RouteType": _NEXT_HOP, "NextHop": gateway} for d in behind]
    return answer
