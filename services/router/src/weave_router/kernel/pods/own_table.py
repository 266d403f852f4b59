"""A separate routing table for one interface of a sandbox that has several.

Replies from an address leave through the interface with that address, whatever the main table says.
A packet without a source address follows the main table. If that table has no route, the packet
follows the tables of the interfaces without a default route there, the oldest first. So a pod that
loses its first interface continues with the next one. A pod that replaced its default route gets no
other way out.

All functions run in a thread that has entered the sandbox.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weave_model.attachment import Route
from weave_model.prefix import Family, Prefix
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.wire import Request
from weave_router.core import state
from weave_router.core.attach.sandbox import GATEWAY
from weave_router.core.naming import is_link_local
from weave_router.kernel.netlink import links, lookups, routes, rules
from weave_router.kernel.netlink.links import FoundLink
from weave_router.kernel.netlink.lookups import Lookup
from weave_router.kernel.netlink.routes import FoundRoute

# The protocol of our routes and the index of the interface. Other plugins count from 100.
_TABLES = 84_000_000
# Before the main table (32766). Rules that a pod or plugin adds without a
# preference come before this.
_BY_SOURCE = 32_765
_IN_RANGE = 32_763
# After the main table.
_OTHERWISE = 84_000_000
# A pod may have any number of rules, but the router reads at most this many.
MAX_ENTRIES = 1000
# VPN clients replace the default route by wide ones, such as 0.0.0.0/1 and 2000::/3.
_WIDE = 7
# The kinds of devices that lead to a network of the node. Hardware has no kind.
_CARDS = frozenset({"", "bond", "ipoib", "ipvlan", "macvlan", "macvtap", "vlan"})


def is_needed(
    socket: NetlinkSocket, link: FoundLink, own: Collection[Prefix], found: Iterable[FoundRoute]
) -> bool:
    """Whether one of these routes would divert the answers of an interface with these addresses.

    Each route through a second network card does, because a client in its network may also come by
    a Service. The clients behind a device inside the pod, such as a VPN or Docker's bridge, need
    their answers there. So such a route counts only if it replaces ours.
    """
    others = set()
    for route in found:
        is_ours = route.protocol == state.ROUTE_PROTOCOL
        if route.kind != state.RouteKind.UNICAST or is_ours or is_link_local(route.destination):
            continue
        is_set = route.protocol != routes.RTPROT_KERNEL
        is_wide = route.destination.length <= _WIDE or any(map(route.destination.contains, own))
        if is_set and (route.table != state.MAIN_TABLE or (is_wide and route.index != link.index)):
            return True
        others.add(route.index)
    devices = (_device(socket, index) for index in others - {link.index})
    return any(each is not None and _is_card(each, link) for each in devices)


def _is_card(device: FoundLink, ours: FoundLink) -> bool:
    """A veth is one if it ends on the node, too. Any other leads to a container inside the pod."""
    if device.kind == ours.kind:
        return device.peer_nsid == ours.peer_nsid
    return device.kind in _CARDS and not device.is_loopback


def separate(
    socket: NetlinkSocket, index: int, addresses: Iterable[Prefix], routes_in_main: Iterable[Route]
) -> None:
    """Gives an interface with these addresses its own table. Idempotent. Raises OSError."""
    led = {route.destination.family for route in routes_in_main if not route.destination.length}
    requests: list[Request] = []
    for address in addresses:
        requests += _for_replies(index, address)
        if address.family not in led:
            requests.append(
                lookups.add(Lookup(address.family, _OTHERWISE + index, _TABLES + index))
            )
    socket.execute_all(requests)


def beside_main(
    index: int, addresses: Iterable[Prefix], ranges: Collection[Prefix]
) -> list[Request]:
    """Gives an interface its own table, which also replaces the default route for `ranges`.

    Docker would refuse further networks in a range that has a route in the main table.
    """
    requests: list[Request] = []
    for address in addresses:
        family = address.family
        requests += _for_replies(index, address)
        for each in (each for each in ranges if each.family is family):
            specific = Lookup(family, _IN_RANGE, state.MAIN_TABLE, None, each, skips_default=True)
            own = Lookup(family, _IN_RANGE + 1, _TABLES + index, None, each)
            requests += map(lookups.add, (specific, own))
    return requests


def separated(
    index: int, found_routes: Iterable[FoundRoute], rules: Collection[Lookup]
) -> frozenset[Prefix]:
    """The addresses whose replies leave through this interface's own table."""
    table = _TABLES + index
    families = {
        route.destination.family
        for route in found_routes
        if route.table == table and not route.destination.length
    }
    return frozenset(
        rule.source
        for rule in rules
        if rule.table == table and rule.source is not None and rule.family in families
    )


def tidy() -> None:
    """Removes the rules of interfaces that no longer exist. Raises OSError."""
    with NetlinkSocket() as socket:
        found = [rule for family in Family for rule in dump(socket, family)]
        indexes = {rule.table - _TABLES for rule in found if rule.table > _TABLES}
        gone = {_TABLES + index for index in indexes if not _device(socket, index)}
        socket.execute_all([lookups.remove(rule) for rule in found if rule.table in gone])


def dump(socket: NetlinkSocket, family: Family) -> list[Lookup]:
    """The rules of a family that the router created. Raises TooMany."""
    messages = socket.dump_few(rules.dump(family), MAX_ENTRIES)
    return [rule for message in messages if (rule := lookups.decode(message)) is not None]


def _for_replies(index: int, address: Prefix) -> list[Request]:
    family, table = address.family, _TABLES + index
    gateway = GATEWAY[family]
    to_gateway = [state.Route(gateway, table=table)] if family is Family.IPV4 else []
    default = state.Route(Prefix(family, 0, 0), table=table, gateway=gateway, onlink=True)
    requests = [routes.replace(each, index) for each in (*to_gateway, default)]
    return [*requests, lookups.add(Lookup(family, _BY_SOURCE, table, address))]


def _device(socket: NetlinkSocket, index: int) -> FoundLink | None:
    try:
        return links.decode(socket.get(links.get_by_index(index)))
    except NetlinkError:
        return None
