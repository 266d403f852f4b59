"""Routes."""

from __future__ import annotations

import errno
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF, FAMILY
from weave_netlink.wire import Message, Request
from weave_router.core.state import (
    DETOUR_TABLE,
    EGRESS_PROTOCOL,
    MAIN_TABLE,
    MARKED_TABLES,
    ROUTE_METRIC,
    ROUTE_PROTOCOL,
    Route,
    RouteKind,
)

RTM_NEWROUTE = 24
RTM_DELROUTE = 25
RTM_GETROUTE = 26

# Addresses of the host itself.
LOCAL_TABLE = 255

_RTMSG = struct.Struct("=BBBBBBBBI")
# struct rtnexthop: length with its attributes, flags, weight, device.
_RTNEXTHOP = struct.Struct("=HBBi")
_KINDS = frozenset(kind.value for kind in RouteKind)
RTPROT_KERNEL = 2
# Unicast and the kinds that reject packets: blackhole, unreachable, prohibit. Not the kinds
# that belong to addresses.
LEADING_KINDS = frozenset({1, 6, 7, 8})
# Local, broadcast, anycast.
_HOST_KINDS = frozenset({2, 3, 4})
_RTA_DST = 1
_RTA_OIF = 4
_RTA_GATEWAY = 5
_RTA_PRIORITY = 6
_RTA_PREFSRC = 7
_RTA_METRICS = 8
_RTA_MULTIPATH = 9
_RTA_TABLE = 15
_RTA_VIA = 18
_RTAX_LOCK = 1
_RTAX_MTU = 2
_RTNH_F_ONLINK = 4
_RTM_F_CLONED = 0x200
_RTM_F_FIB_MATCH = 0x2000
_RTPROT_BOOT = 3
_RT_SCOPE_UNIVERSE = 0
_RT_SCOPE_LINK = 253
_RT_TABLE_UNSPEC = 0
_VIA_FAMILY = struct.Struct("=H")


@dataclass(frozen=True, slots=True)
class FoundRoute:
    """A route as the kernel reports it. `index` 0: no device, or several."""

    table: int
    destination: Prefix
    protocol: int
    kind: int
    index: int
    gateway: Prefix | None
    onlink: bool
    source: Prefix | None
    mtu: int
    metric: int = 0


def add(route: Route, index: int) -> Request:
    """Adds a route. An existing route in its place, even a foreign one, is an error (EEXIST)."""
    if route.table >= DETOUR_TABLE:
        # The router does not read these tables while their rules are missing, and the routes stay.
        return replace(route, index)
    return _new(route, index, wire.NLM_F_CREATE | wire.NLM_F_EXCL)


def replace(route: Route, index: int) -> Request:
    """Replaces our own route in its place."""
    return _new(route, index, wire.NLM_F_CREATE | wire.NLM_F_REPLACE)


def remove(route: Route, index: int) -> Request:
    """Removes a route of the router. Succeeds if it is already gone."""
    tolerated = (errno.ESRCH, errno.ENODEV)
    return Request(RTM_DELROUTE, 0, _payload(route, index), route, tolerated)


def by_gateway(
    index: int,
    gateway: Prefix,
    destination: Prefix,
    subject: object,
    *,
    metric: int = 0,
    protocol: int = _RTPROT_BOOT,
) -> Request:
    """A route inside a sandbox through a gateway on its link.

    Protocol boot is that of an administrator's routes. Metric 0: the kernel chooses.
    """
    kind, scope = RouteKind.UNICAST, _RT_SCOPE_UNIVERSE
    payload = _header(destination, kind, _RTNH_F_ONLINK, scope, protocol)
    payload += wire.attribute(_RTA_GATEWAY, gateway.to_bytes()) + wire.u32(_RTA_OIF, index)
    payload += wire.u32(_RTA_PRIORITY, metric) + wire.u32(_RTA_TABLE, MAIN_TABLE)
    return Request(RTM_NEWROUTE, wire.NLM_F_CREATE | wire.NLM_F_EXCL, payload, subject)


def on_link(index: int, destination: Prefix, subject: object, *, metric: int = 0) -> Request:
    """A route inside a sandbox to destinations on its link. Metric 0: the kernel chooses."""
    payload = _header(destination, RouteKind.UNICAST, 0, _RT_SCOPE_LINK, _RTPROT_BOOT)
    payload += wire.u32(_RTA_OIF, index) + wire.u32(_RTA_PRIORITY, metric)
    return Request(RTM_NEWROUTE, wire.NLM_F_CREATE | wire.NLM_F_EXCL, payload, subject)


def with_locked_mtu(
    index: int,
    destination: Prefix,
    mtu: int,
    table: int = MAIN_TABLE,
    protocol: int = _RTPROT_BOOT,
    *,
    metric: int = 1,
) -> Request:
    """Like `on_link`, with an MTU that no tunnel lowers. Succeeds if the route exists."""
    metrics = wire.u32(_RTAX_LOCK, 1 << _RTAX_MTU), wire.u32(_RTAX_MTU, mtu)
    payload = _locked(index, destination, table, protocol, metric)
    payload += wire.nested(_RTA_METRICS, *metrics)
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return Request(RTM_NEWROUTE, flags, payload, f"route {destination}", (errno.EEXIST,))


def without_locked_mtu(index: int, destination: Prefix, table: int, protocol: int) -> Request:
    """Removes the route of `with_locked_mtu`. Succeeds if it is gone."""
    payload = _locked(index, destination, table, protocol)
    return Request(RTM_DELROUTE, 0, payload, f"route {destination}", (errno.ESRCH,))


def _locked(index: int, destination: Prefix, table: int, protocol: int, metric: int = 1) -> bytes:
    payload = _header(destination, RouteKind.UNICAST, 0, _RT_SCOPE_LINK, protocol)
    payload += wire.u32(_RTA_OIF, index) + wire.u32(_RTA_PRIORITY, metric)
    return payload + wire.u32(_RTA_TABLE, table)


@dataclass(frozen=True, slots=True)
class NextHop:
    """A device that a route leads to. `mtu` is that of the route, 0: that of the device."""

    index: int
    mtu: int


def get(destination: Prefix, *, matched: bool = False) -> Request:
    """Requests the route that a packet to a host would take. `matched`: the
    matching entry itself."""
    flags = _RTM_F_FIB_MATCH if matched else 0
    header = _RTMSG.pack(AF[destination.family], destination.length, 0, 0, 0, 0, 0, 0, flags)
    payload = header + wire.attribute(_RTA_DST, destination.to_bytes())
    return Request(RTM_GETROUTE, 0, payload, f"route to {destination}")


def remove_cached(destination: Prefix, answer: Message) -> Request:
    """Removes what the kernel has learnt about the way to an IPv6 host, and never a route.
    `answer`: that to `get`. Succeeds if there is nothing."""
    table = wire.parse_attributes(answer.payload, _RTMSG.size)[_RTA_TABLE]
    family, length = AF[destination.family], destination.length
    payload = _RTMSG.pack(family, length, 0, 0, 0, 0, 0, 0, _RTM_F_CLONED)
    payload += wire.attribute(_RTA_DST, destination.to_bytes()) + wire.attribute(_RTA_TABLE, table)
    return Request(RTM_DELROUTE, 0, payload, f"cached route to {destination}", (errno.ESRCH,))


def decode_source(message: Message) -> Prefix | None:
    """The source address in an answer to `get`."""
    raw = wire.parse_attributes(message.payload, _RTMSG.size).get(_RTA_PREFSRC)
    return Prefix.from_bytes(raw, len(raw) * 8) if raw else None


def stays_here(message: Message) -> bool:
    """Whether the answer to `get` says that the address belongs to the host itself. This includes
    broadcast and anycast addresses."""
    return _RTMSG.unpack_from(message.payload)[7] in _HOST_KINDS


def decode_next_hops(message: Message) -> list[NextHop]:
    """The devices in an answer to `get`. Empty if the packet stays on this host or is dropped."""
    if _RTMSG.unpack_from(message.payload)[7] != RouteKind.UNICAST:
        return []
    return _next_hops(message)


def decode_group_hop(message: Message) -> NextHop:
    """The device in an answer to `get` for a multicast group."""
    return _next_hops(message)[0]


def _next_hops(message: Message) -> list[NextHop]:
    attributes = wire.parse_attributes(message.payload, _RTMSG.size)
    metrics = attributes.get(_RTA_METRICS)
    raw = wire.parse_attributes(metrics).get(_RTAX_MTU) if metrics else None
    mtu = wire.read_u32(raw) if raw else 0
    if _RTA_OIF in attributes:
        return [NextHop(wire.read_u32(attributes[_RTA_OIF]), mtu)]
    return [NextHop(index, mtu) for index, _ in merged_hops(message)]


def merged_hops(message: Message) -> Iterator[tuple[int, Prefix | None]]:
    """The device and the gateway of each next hop, if the route has several."""
    hops = wire.parse_attributes(message.payload, _RTMSG.size).get(_RTA_MULTIPATH, b"")
    while len(hops) >= _RTNEXTHOP.size:
        length, _, _, index = _RTNEXTHOP.unpack_from(hops)
        yield index, _decode_gateway(wire.parse_attributes(hops[:length], _RTNEXTHOP.size))
        hops = hops[max(_RTNEXTHOP.size, (length + 3) & ~3) :]


def one_hop(route: FoundRoute, index: int, gateway: Prefix) -> bytes:
    """The payload that removes one next hop of an IPv6 route, whatever its protocol is."""
    payload = _header(route.destination, RouteKind.UNICAST, 0, _RT_SCOPE_UNIVERSE, 0)
    payload += wire.attribute(_RTA_GATEWAY, gateway.to_bytes()) + wire.u32(_RTA_OIF, index)
    return payload + wire.u32(_RTA_PRIORITY, route.metric) + wire.u32(_RTA_TABLE, route.table)


def dump(family: Family, protocol: int = 0) -> Request:
    """All routes of a family in all tables, or only those of one protocol."""
    payload = _RTMSG.pack(AF[family], 0, 0, 0, 0, protocol, 0, 0, 0)
    return Request(RTM_GETROUTE, 0, payload, "routes")


def protocol_of(message: Message) -> int:
    """The origin of a route, without decoding the rest."""
    return int(_RTMSG.unpack_from(message.payload)[5])


def decode(message: Message) -> FoundRoute | None:
    """The contents of a route message. None for other families and for cached clones."""
    family_number, length, _, _, table, protocol, _, kind, flags = _RTMSG.unpack_from(
        message.payload
    )
    family = FAMILY.get(family_number)
    if family is None or flags & _RTM_F_CLONED:
        return None
    attributes = wire.parse_attributes(message.payload, _RTMSG.size)
    raw = attributes.get(_RTA_DST)
    destination = Prefix.from_bytes(raw, length) if raw else Prefix(family, 0, length)
    metrics = attributes.get(_RTA_METRICS)
    mtu = wire.parse_attributes(metrics).get(_RTAX_MTU) if metrics else None
    source = attributes.get(_RTA_PREFSRC)
    index = attributes.get(_RTA_OIF)
    return FoundRoute(
        table=wire.read_u32(attributes[_RTA_TABLE]) if _RTA_TABLE in attributes else table,
        destination=destination,
        protocol=protocol,
        kind=kind,
        index=wire.read_u32(index) if index else 0,
        gateway=_decode_gateway(attributes),
        onlink=bool(flags & _RTNH_F_ONLINK),
        source=Prefix.from_bytes(source, len(source) * 8) if source else None,
        mtu=wire.read_u32(mtu) if mtu else 0,
        metric=wire.read_u32(attributes[_RTA_PRIORITY]) if _RTA_PRIORITY in attributes else 0,
    )


def to_route(found: FoundRoute, names: Mapping[int, str]) -> Route | None:
    """A route in the router's own form. None for a route that the router could not have created."""
    protocol = EGRESS_PROTOCOL if found.table in MARKED_TABLES else ROUTE_PROTOCOL
    if found.protocol != protocol or found.kind not in _KINDS:
        return None
    kind = RouteKind(found.kind)
    # The kernel shows lo as the device of IPv6 routes without one.
    link = names.get(found.index, "") if kind is RouteKind.UNICAST else ""
    return Route(
        destination=found.destination,
        kind=kind,
        table=found.table,
        link=link,
        gateway=found.gateway,
        onlink=found.onlink,
        source=found.source,
        mtu=found.mtu,
    )


def _new(route: Route, index: int, flags: int) -> Request:
    return Request(RTM_NEWROUTE, flags, _payload(route, index), route)


def _payload(route: Route, index: int) -> bytes:
    family = route.destination.family
    on_link_route = route.kind is RouteKind.UNICAST and route.gateway is None
    scope = _RT_SCOPE_LINK if on_link_route else _RT_SCOPE_UNIVERSE
    flags = _RTNH_F_ONLINK if route.onlink else 0
    parts = [
        _header(route.destination, route.kind, flags, scope, route.protocol),
        wire.u32(_RTA_TABLE, route.table),
    ]
    if ROUTE_METRIC[family]:
        parts.append(wire.u32(_RTA_PRIORITY, ROUTE_METRIC[family]))
    if index:
        parts.append(wire.u32(_RTA_OIF, index))
    if route.gateway is not None:
        parts.append(_gateway(route.gateway, family))
    if route.source is not None:
        parts.append(wire.attribute(_RTA_PREFSRC, route.source.to_bytes()))
    if route.mtu:
        parts.append(wire.nested(_RTA_METRICS, wire.u32(_RTAX_MTU, route.mtu)))
    return b"".join(parts)


def _header(destination: Prefix, kind: RouteKind, flags: int, scope: int, protocol: int) -> bytes:
    header = _RTMSG.pack(
        AF[destination.family],
        destination.length,
        0,
        0,
        _RT_TABLE_UNSPEC if protocol in (ROUTE_PROTOCOL, EGRESS_PROTOCOL) else MAIN_TABLE,
        protocol,
        scope,
        kind,
        flags,
    )
    # A default route has no destination attribute: in strict mode the kernel
    # refuses one of length 0.
    return header + (
        wire.attribute(_RTA_DST, destination.to_bytes()) if destination.length else b""
    )


def _gateway(gateway: Prefix, family: Family) -> bytes:
    if gateway.family is family:
        return wire.attribute(_RTA_GATEWAY, gateway.to_bytes())
    return wire.attribute(_RTA_VIA, _VIA_FAMILY.pack(AF[gateway.family]) + gateway.to_bytes())


def _decode_gateway(attributes: Mapping[int, bytes]) -> Prefix | None:
    raw = attributes.get(_RTA_GATEWAY)
    if raw is None and _RTA_VIA in attributes:
        raw = attributes[_RTA_VIA][_VIA_FAMILY.size :]
    return Prefix.from_bytes(raw, len(raw) * 8) if raw else None
