"""What an attachment's sandbox should hold, and how the found contents differ."""

from __future__ import annotations

import enum
from collections.abc import Iterable
from dataclasses import dataclass, replace

from weave_model.attachment import DOCKER, PODMAN, AttachmentKey, Route
from weave_model.prefix import Family, Prefix
from weave_model.subnets import is_of_attach, subnets_of
from weave_router.core import naming
from weave_router.core.attach.attachments import Attachment, Record
from weave_router.core.mtu import MIN_IPV4_MTU, MIN_IPV6_MTU

GATEWAY = {Family.IPV4: naming.GATEWAY_IPV4, Family.IPV6: naming.GATEWAY_IPV6}
_DEFAULT = {family: Prefix(family, 0, 0) for family in Family}
# Addresses outside the sandbox's own links: IPv4 below multicast, and 2000::/3 (global unicast).
_UNICAST = {Family.IPV4: range(224 << 24), Family.IPV6: range(2 << 124, 4 << 124)}


class Kind(enum.Enum):
    """Who has an interface. Containers are those of Docker, podman and `weave attach`."""

    POD = enum.auto()
    CONTAINER = enum.auto()
    ISOLATED = enum.auto()


@dataclass(frozen=True, slots=True)
class Sandbox:
    """The pod's end of a link with its addresses, routes and neighbours.

    All packets to other addresses go to one gateway per family. The gateway's hardware address is a
    permanent entry.
    """

    interface: str
    mac: bytes
    mtu: int
    addresses: tuple[Prefix, ...]
    routes: tuple[Route, ...]
    neighbours: tuple[Prefix, ...]
    # The interface has its own routing table, because there are others.
    is_separate: bool = False
    kind: Kind = Kind.POD
    # They give the addresses their prefix lengths.
    subnets: tuple[Prefix, ...] = ()
    # The ranges that the interface leads to, if another program has set its routes.
    ranges: tuple[Prefix, ...] = ()


@dataclass(frozen=True, slots=True)
class SandboxFound:
    """The pod's end of a link and what its sandbox holds. `mac` is empty if that end is gone."""

    mac: bytes = b""
    mtu: int = 0
    up: bool = False
    # Another program moved it to another namespace.
    is_elsewhere: bool = False
    # The interface belongs to a bridge or a VRF, which decides where its packets go.
    is_port: bool = False
    # Addresses of this interface, and those of the others.
    addresses: frozenset[Prefix] = frozenset()
    other_addresses: frozenset[Prefix] = frozenset()
    # Routes through this interface in the main table.
    routes: frozenset[Route] = frozenset()
    # Destinations of all routes, through any interface and in any table.
    destinations: frozenset[Prefix] = frozenset()
    # The main table alone does not determine the interface that an answer uses.
    needs_table: bool = False
    # Another program moved the interface's default route to another table.
    is_moved: bool = False
    # Addresses whose answers use the interface's own table.
    separated: frozenset[Prefix] = frozenset()
    # Gateways with a permanent entry.
    neighbours: frozenset[Prefix] = frozenset()
    # Families that are disabled on this interface.
    off: frozenset[Family] = frozenset()
    # The sandbox holds more than the router reads, so these values are incomplete.
    is_cut: bool = False


@dataclass(frozen=True, slots=True)
class Lost:
    """What a sandbox had and lost without a replacement."""

    is_down: bool = False
    addresses: tuple[Prefix, ...] = ()
    neighbours: tuple[Prefix, ...] = ()
    routes: tuple[Route, ...] = ()
    # Addresses whose answers may leave through another interface.
    sources: tuple[Prefix, ...] = ()


@dataclass(frozen=True, slots=True)
class Difference:
    """One thing that is wrong. `kind` is one of those in router.proto."""

    kind: str
    expected: str
    found: str


def kind_of(key: AttachmentKey) -> Kind:
    """The kind of an attachment."""
    if subnets_of(key.network):
        return Kind.ISOLATED
    is_container = key.network in (DOCKER, PODMAN) or is_of_attach(key.network)
    return Kind.CONTAINER if is_container else Kind.POD


def has_routes_of_docker(attachment: Attachment) -> bool:
    """Whether Docker sets the routes, so that the router must find them in the sandbox."""
    return attachment.no_routes and kind_of(attachment.key) is not Kind.POD


def default_routes(attachment: Attachment) -> tuple[Route, ...]:
    """Default routes through the gateway, one for each of the attachment's families."""
    return tuple(
        Route(_DEFAULT[address.family], GATEWAY[address.family]) for address in attachment.addresses
    )


def universe_routes(attachment: Attachment, universes: Iterable[Prefix]) -> tuple[Route, ...]:
    """Routes to the overlay only, for an interface next to another one with the default route."""
    return tuple(
        Route(universe, GATEWAY[universe.family])
        for universe in universes
        if attachment.has_family(universe.family)
    )


def with_gateways(routes: Iterable[Route]) -> tuple[Route, ...]:
    """The routes with missing gateways filled in. On a point-to-point link all destinations are
    behind the gateway."""
    return tuple(
        route
        if route.gateway is not None
        else Route(route.destination, GATEWAY[route.destination.family])
        for route in routes
    )


def adopted_routes(found: SandboxFound) -> tuple[Route, ...]:
    """The routes of an interface whose record is lost: those through the router's gateways.

    If the pod chose another default route, ours is still included, because it comes back when the
    pod's route goes. An interface with its own table does not need this.
    """
    gateways = set(GATEWAY.values())
    routes = {route for route in found.routes if route.gateway in gateways}
    if not found.separated:
        routes |= {
            Route(default, GATEWAY[family])
            for family, default in _DEFAULT.items()
            if default in found.destinations
        }
    return tuple(sorted(routes, key=lambda route: route.destination))


def sandbox(attachment: Attachment, mtu: int, routes: tuple[Route, ...]) -> Sandbox:
    """What should be there. The route to each gateway comes before the routes through it."""
    gateways = {GATEWAY[address.family] for address in attachment.addresses}
    gateways |= {route.gateway for route in routes if route.gateway is not None}
    return Sandbox(
        interface=attachment.key.interface,
        mac=attachment.hardware_address,
        mtu=mtu,
        addresses=attachment.addresses,
        routes=(*_to_gateways(routes), *routes),
        neighbours=tuple(sorted(gateways)),
        kind=kind_of(attachment.key),
        subnets=subnets_of(attachment.key.network) or attachment.subnets,
    )


def followed(record: Record, found: SandboxFound) -> Record:
    """The record after the pod changed the MTU or hardware address of its interface, or got further
    interfaces.

    The host end must follow, or packets would be lost. An interface without the pod's address may
    be the port of a bridge. Then the hardware address that counts is behind that bridge.
    """
    if not found.mac:
        return record
    attachment = record.attachment
    mac = record.mac
    if found.is_cut or found.addresses.intersection(attachment.addresses):
        mac = found.mac if found.mac != attachment.hardware_address else b""
    lowest = MIN_IPV6_MTU if attachment.has_family(Family.IPV6) else MIN_IPV4_MTU
    needs_table = found.needs_table and not found.is_port and not attachment.no_routes
    return replace(
        record,
        routes=_with_routes_of_docker(record, found),
        mac=mac,
        mtu=max(found.mtu, lowest),
        is_separate=record.is_separate or needs_table,
    )


def of(record: Record) -> Sandbox:
    """What should be there according to a record."""
    inside = sandbox(record.attachment, record.mtu, record.routes)
    return replace(inside, mac=record.hardware_address, is_separate=record.is_separate)


def lost(wanted: Sandbox, found: SandboxFound) -> Lost:
    """What the sandbox lost. The interface must exist.

    The sandbox belongs to the pod and to later plugins. So a different value does not count as
    lost.
    """
    if found.is_elsewhere:
        return Lost()
    if found.is_cut:
        return Lost(is_down=not found.up)
    neighbours = tuple(
        gateway
        for gateway in wanted.neighbours
        if gateway.family not in found.off and gateway not in found.neighbours
    )
    if found.is_port:
        return Lost(is_down=not found.up, neighbours=neighbours)
    present = found.addresses | found.other_addresses
    return Lost(
        is_down=not found.up,
        addresses=tuple(
            address
            for address in wanted.addresses
            if address.family not in found.off and address not in present
        ),
        neighbours=neighbours,
        routes=tuple(
            route
            for route in wanted.routes
            if route.destination.family not in found.off
            and not _is_led_to(route.destination, found.destinations)
        ),
        sources=tuple(
            address
            for address in wanted.addresses
            if wanted.is_separate
            and address.family not in found.off
            and address not in found.separated
        ),
    )


def differences(wanted: Sandbox, found: SandboxFound | None) -> list[Difference]:
    """What a sandbox lost, as text. `found` is None if the sandbox itself is gone."""
    name = wanted.interface
    if found is None:
        return [Difference("link", f"interface {name}", "no such sandbox")]
    if not found.mac and not found.is_elsewhere:
        return [Difference("link", f"interface {name}", "missing")]
    missing = lost(wanted, found)
    result: list[Difference] = []
    if missing.is_down:
        result.append(Difference("link", f"interface {name} up", "down"))
    result += [Difference("address", str(address), "missing") for address in missing.addresses]
    result += [Difference("route", _route_text(route), "missing") for route in missing.routes]
    result += [
        Difference("route", f"routes for answers of {address}", "missing")
        for address in missing.sources
    ]
    mac = naming.GATEWAY_MAC.hex(":")
    result += [
        Difference("neighbour", f"{gateway} at {mac}", "missing") for gateway in missing.neighbours
    ]
    return result


def _with_routes_of_docker(record: Record, found: SandboxFound) -> tuple[Route, ...]:
    """Docker sets its routes before the container runs. Later it only moves the default route."""
    if not has_routes_of_docker(record.attachment):
        return record.routes
    # The router's own route for groups is not among the destinations.
    unknown = found.destinations - {route.destination for route in record.routes}
    added = (
        route
        for route in found.routes
        if route.gateway is not None
        and route.destination in unknown
        and not (record.routes and route.destination.length)
    )
    return (*record.routes, *sorted(added, key=lambda route: route.destination))


def _to_gateways(routes: Iterable[Route]) -> tuple[Route, ...]:
    """Routes to the gateways. Without them a pod could not add a route through its gateway.
    Link-local IPv6 gateways need none."""
    gateways = {route.gateway for route in routes if route.gateway is not None}
    return tuple(Route(gateway) for gateway in sorted(gateways) if not _is_link_local(gateway))


def _is_led_to(wanted: Prefix, destinations: frozenset[Prefix]) -> bool:
    """Whether there is a route to `wanted`, or routes to all its parts.

    VPN clients replace a default route by 0.0.0.0/1 and 128.0.0.0/1.
    """
    if wanted in destinations:
        return True
    if wanted.length:
        return False
    unicast = _UNICAST[wanted.family]
    reached = unicast.start
    for part in sorted(part for part in destinations if part.family is wanted.family):
        if part.address > reached:
            break
        reached = max(reached, part.end)
    return reached >= unicast.stop


def _route_text(route: Route) -> str:
    via = f" via {route.gateway}" if route.gateway is not None else ""
    return f"{route.destination}{via}"


def _is_link_local(address: Prefix) -> bool:
    return address.family is Family.IPV6 and address.address >> 118 == 0xFE80 >> 6
