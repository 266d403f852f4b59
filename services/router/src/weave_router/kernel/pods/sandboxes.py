"""Configures, inspects and repairs the pod's end of a link inside its sandbox.

All functions run in a thread that has entered the sandbox.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from socket import if_nametoindex

from weave_model.attachment import Route
from weave_model.prefix import Family, Prefix
from weave_netlink import addresses
from weave_netlink.socket import NetlinkError, NetlinkSocket, TooMany
from weave_netlink.wire import Message, Request
from weave_router.core import naming
from weave_router.core.attach.sandbox import Sandbox, SandboxFound, lost
from weave_router.core.mtu import MIN_IPV6_MTU
from weave_router.core.state import MAIN_TABLE, ROUTE_PROTOCOL, Neighbour, RouteKind
from weave_router.kernel import sysctl
from weave_router.kernel.netlink import links, neighbours, routes
from weave_router.kernel.netlink.links import FoundLink
from weave_router.kernel.netlink.routes import FoundRoute
from weave_router.kernel.pod_link import PodLink
from weave_router.kernel.pods import containers, own_table

# A pod may have any number of addresses, neighbours and routes. If the router read them all, a pod
# could make it work without limit.
MAX_ENTRIES = 1000
# Greater than the default metric of IPv6 routes.
_LAST_METRIC = 2000
# The origins of routes that come with an address, and of the router's own.
_NOT_SET = (routes.RTPROT_KERNEL, ROUTE_PROTOCOL)

log = logging.getLogger(__name__)


def configure(pod: PodLink, proc_sys: Path) -> tuple[tuple[Route, ...], bool]:
    """Configures a new interface and brings it up. Raises OSError.

    Returns its routes through a gateway, and whether it has its own routing table.
    """
    inside = pod.sandbox
    index = if_nametoindex(inside.interface)
    _set_switches(inside, proc_sys)
    subject = f"{inside.interface} of {pod.host.alias}"
    requests = [links.bring_up(index, subject)]
    requests += [_address(index, address, inside, subject) for address in inside.addresses]
    requests += [_neighbour(index, gateway, inside) for gateway in inside.neighbours]
    with NetlinkSocket() as socket:
        socket.execute_all(requests)
        others = _routes_of_others(socket, index)
        # Without wanted routes there is no separate table.
        is_separate = inside.is_separate or bool(others and inside.routes)
        wanted = _beside(others, pod) if others else inside.routes
        added = _add_routes(socket, index, wanted, is_separate=is_separate)
        if is_separate:
            own_table.separate(socket, index, inside.addresses, added)
        containers.lead_groups(socket, index, inside)
    return tuple(route for route in added if route.gateway is not None), is_separate


def inspect(host: FoundLink) -> SandboxFound:
    """The contents of the sandbox at the other end of a link, whatever name that end has now."""
    with NetlinkSocket() as socket:
        try:
            link = links.decode(socket.get(links.get_by_index(host.peer_index)))
        except NetlinkError:
            return SandboxFound(is_elsewhere=True)
        if link.kind != host.kind or link.peer_index != host.index:
            return SandboxFound(is_elsewhere=True)
        is_port = link.link is not None and link.link.master
        end = {"mac": link.mac, "mtu": link.mtu, "up": link.up, "is_port": is_port}
        try:
            return SandboxFound(**end, **_holdings(socket, link))  # type: ignore[arg-type]
        except TooMany:
            return SandboxFound(**end, is_cut=True)  # type: ignore[arg-type]


def repair(host: FoundLink, wanted: Sandbox) -> None:
    """Restores what is missing and replaces nothing. Raises OSError, after
    it has tried everything."""
    found = inspect(host)
    missing = lost(wanted, found)
    index = host.peer_index
    requests = [links.bring_up(index, wanted.interface)] if missing.is_down else []
    requests += [
        _address(index, address, wanted, wanted.interface) for address in missing.addresses
    ]
    requests += [_neighbour(index, gateway, wanted) for gateway in missing.neighbours]
    # The routes come last, because the kernel drops them while a device is down.
    # Docker fails if a route that it adds exists with the same metric.
    is_separate = wanted.is_separate or bool(wanted.ranges)
    requests += [_route(index, route, is_separate=is_separate) for route in missing.routes]
    with NetlinkSocket() as socket:
        failures = socket.execute(requests)
        if not found.is_elsewhere and not found.is_port:
            containers.complete(socket, index, wanted, found)
    if missing.sources:
        separate(host, wanted)
    # Another program has restored it first.
    failures = [failure for failure in failures if failure.error.errno != errno.EEXIST]
    if failures:
        raise failures[0].error


def separate(host: FoundLink, wanted: Sandbox) -> None:
    """Gives the other end of a link its own routing table. Raises OSError."""
    found = inspect(host)
    addresses_on = [a for a in wanted.addresses if a.family not in found.off]
    in_main = () if found.is_moved else wanted.routes
    with NetlinkSocket() as socket:
        own_table.separate(socket, host.peer_index, addresses_on, in_main)


def _set_switches(inside: Sandbox, proc_sys: Path) -> None:
    """Writes the sysctls that differ. A pod works even if one of them cannot be written."""
    for path, value in _switches(inside):
        if sysctl.read(path) == value:
            continue
        try:
            sysctl.write(path, value, proc_sys)
        except OSError as error:
            log.warning("cannot set sysctl %s=%s: %s", path, value, error.strerror)


def _switches(inside: Sandbox) -> Iterable[tuple[str, str]]:
    """A pod that accepts redirects would learn routes around its gateway.

    For IPv4, either the device's value or `all` is enough to accept them. Other interfaces keep
    their own `1`.
    """
    for scope in ("all", inside.interface):
        yield f"net/ipv4/conf/{scope}/accept_redirects", "0"
    if any(address.family is Family.IPV6 for address in inside.addresses):
        # Container runtimes disable IPv6 by default, but this pod has an IPv6 address.
        for switch, value in (("disable_ipv6", "0"), ("accept_redirects", "0"), ("accept_ra", "0")):
            yield f"net/ipv6/conf/{inside.interface}/{switch}", value


def _routes_of_others(socket: NetlinkSocket, index: int) -> list[FoundRoute]:
    """The routes through other interfaces, except those that come with an address."""

    def dump(request: Request) -> list[Message]:
        # Most sandboxes have no others, and it takes long to decode a route.
        messages = socket.dump(request)
        return [each for each in messages if routes.protocol_of(each) not in _NOT_SET]

    return [route for route in _dump_routes(dump) if _is_set(route) and route.index != index]


def _is_set(route: FoundRoute) -> bool:
    """Whether another program set it. Other routes only come with an address."""
    return route.kind == RouteKind.UNICAST and route.protocol not in _NOT_SET


def _beside(others: Iterable[FoundRoute], pod: PodLink) -> list[Route]:
    """The routes of an interface if others already have some.

    There is only one default route. If the existing one leads to another network, routes to the
    overlay replace ours.
    """
    defaults = {
        route.destination.family: route
        for route in others
        if route.table == MAIN_TABLE and not route.destination.length
    }
    wanted: list[Route] = []
    for route in pod.sandbox.routes:
        family = route.destination.family
        default = defaults.get(family)
        if route.destination.length or default is None or not pod.fallback_routes:
            wanted.append(route)
        elif not _leads_to_us(default):
            wanted += [each for each in pod.fallback_routes if each.destination.family is family]
    return wanted


def _leads_to_us(route: FoundRoute) -> bool:
    """Whether its gateway is one of this router's."""
    names = {route.index: "other"}
    with NetlinkSocket() as socket:
        messages = socket.dump(neighbours.dump_neighbours(route.destination.family))
    entries = [neighbours.decode_neighbour(message, names) for message in messages]
    return any(
        entry is not None and (entry.address, entry.mac) == (route.gateway, naming.GATEWAY_MAC)
        for entry in entries
    )


def _add_routes(
    socket: NetlinkSocket, index: int, wanted: Iterable[Route], *, is_separate: bool
) -> tuple[Route, ...]:
    """Adds routes and returns those that were added. If a route already exists, it stays, as
    with the reference plugins.

    Raises OSError.
    """
    requests = {route: _route(index, route, is_separate=is_separate) for route in wanted}
    failures = socket.execute(list(requests.values()))
    for failure in failures:
        if failure.error.errno != errno.EEXIST:
            raise failure.error
    refused = [failure.request for failure in failures]
    return tuple(route for route, request in requests.items() if request not in refused)


def _address(index: int, address: Prefix, inside: Sandbox, subject: str) -> Request:
    """No neighbour is on the link, so a subnet gets no route there."""
    subnet = next((each for each in inside.subnets if each.contains(address)), address)
    has_broadcast = subnet.family is Family.IPV4 and subnet.size > 2
    return addresses.add(
        index,
        address,
        link_scope=False,
        subject=f"{address} of {subject}",
        length=0 if subnet.is_host else subnet.length,
        has_route=subnet.is_host,
        broadcast=Prefix.host(subnet.family, subnet.end - 1) if has_broadcast else None,
    )


def _neighbour(index: int, gateway: Prefix, inside: Sandbox) -> Request:
    entry = Neighbour(inside.interface, gateway, naming.GATEWAY_MAC)
    return neighbours.set_neighbour(entry, index)


def _route(index: int, route: Route, *, is_separate: bool) -> Request:
    """Next to other interfaces, the metric makes the kernel prefer the oldest one."""
    metric, subject = _LAST_METRIC + index if is_separate else 0, str(route.destination)
    if route.gateway is None:
        return routes.on_link(index, route.destination, subject, metric=metric)
    return routes.by_gateway(index, route.gateway, route.destination, subject, metric=metric)


def _holdings(socket: NetlinkSocket, link: FoundLink) -> dict[str, object]:
    """Fields of SandboxFound. Raises TooMany."""
    dumped = socket.dump_few(addresses.dump(), MAX_ENTRIES)
    found_addresses = [a for a in map(addresses.decode, dumped) if a is not None]
    names = {link.index: link.name}
    entries = [
        neighbours.decode_neighbour(message, names)
        for family in Family
        for message in socket.dump_few(neighbours.dump_neighbours(family), MAX_ENTRIES)
    ]
    found_routes = _dump_routes(lambda request: socket.dump_few(request, MAX_ENTRIES))
    rules = [rule for family in Family for rule in own_table.dump(socket, family)]
    own = frozenset(a.address for a in found_addresses if a.index == link.index)
    return {
        "addresses": own,
        "other_addresses": frozenset(a.address for a in found_addresses if a.index != link.index),
        "neighbours": frozenset(entry.address for entry in entries if entry is not None),
        "routes": frozenset(
            Route(route.destination, route.gateway)
            for route in found_routes
            if route.index == link.index and route.table == MAIN_TABLE
        ),
        "destinations": frozenset(
            route.destination
            for route in found_routes
            if route.kind in routes.LEADING_KINDS and route.protocol != ROUTE_PROTOCOL
        ),
        "needs_table": own_table.is_needed(socket, link, own, found_routes),
        "is_moved": any(
            _is_set(route)
            and route.index == link.index
            and route.table != MAIN_TABLE
            and not route.destination.length
            for route in found_routes
        ),
        "separated": own_table.separated(link.index, found_routes, rules),
        "off": _families_off(link),
    }


def _dump_routes(dump: Callable[[Request], list[Message]]) -> list[FoundRoute]:
    messages = [message for family in Family for message in dump(routes.dump(family))]
    return [route for message in messages if (route := routes.decode(message)) is not None]


def _families_off(link: FoundLink) -> frozenset[Family]:
    is_off = sysctl.read(f"net/ipv6/conf/{link.name}/disable_ipv6") == "1"
    return frozenset({Family.IPV6} if is_off or link.mtu < MIN_IPV6_MTU else ())
