"""Reads the kernel's state from netlink dumps, nft listings and /proc/sys."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TypeVar

from weave_model.prefix import Family, Prefix
from weave_netlink import addresses
from weave_netlink.addresses import FoundAddress
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.wire import Message, Request
from weave_router.core import naming
from weave_router.core.planner import switches
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.state import (
    EGRESS_PROTOCOL,
    MAIN_TABLE,
    ROUTE_PROTOCOL,
    Address,
    FdbEntry,
    Intruder,
    KernelState,
    LinkKind,
    Route,
    RouteKey,
    RouteKind,
    Sysctl,
)
from weave_router.core.underlay import DeviceAddress, SourceRule, Uplink, Way
from weave_router.kernel import sysctl
from weave_router.kernel.api import OldWeave
from weave_router.kernel.firewall.foreign import ForeignChains
from weave_router.kernel.firewall.table import WeaveTable
from weave_router.kernel.host.decoded import Decoded
from weave_router.kernel.host.host_routes import host_routes
from weave_router.kernel.netlink import links, neighbours, netconf, routes, rules
from weave_router.kernel.netlink.links import FoundLink

T = TypeVar("T")

# Devices of Weave Net: both ends of the link between its bridge and its datapath, and a probe's.
_OLD_DEVICES = ("vethwe-bridge", "vethwe-datapath", "vethwe-pcap")
# A network card has no kind. The others are made from cards.
_CARD_KINDS = ("", "vlan", "macvlan", "bond", "team", "dsa")


class StateReader:
    """Reads through one socket. Not safe for two threads at once."""

    def __init__(self, netlink: NetlinkSocket, foreign: ForeignChains, table: WeaveTable) -> None:
        self._socket = netlink
        self._foreign = foreign
        self._table = table
        # The index of each of our devices by name, as last read.
        self.indexes: dict[str, int] = {}
        self._routes = Decoded[Route | RouteKey](_route)
        self._neighbours = Decoded(neighbours.decode_neighbour, neighbours.without_ages)
        self._fdb_entries = Decoded(neighbours.decode_fdb, neighbours.without_ages)

    def found(self, sysctls: Iterable[str]) -> KernelState:
        """See `api.Kernel`.

        Pods come and go during this. Devices are read last. So the device of an object is known,
        even if an attach created it in the meantime.
        """
        found_routes = self._dump_families(partial(routes.dump, protocol=ROUTE_PROTOCOL))
        found_neighbours = self._dump_families(neighbours.dump_neighbours)
        found_addresses = self._socket.dump(addresses.dump())
        forwarding = self._socket.dump(netconf.dump())
        all_rules = self._rules()
        found_rules = _present(map(rules.decode, all_rules))
        body, sets = self._table.found()
        if KernelState(rules=found_rules, sets=sets).has_marked_routes:
            found_routes += self._dump_families(partial(routes.dump, protocol=EGRESS_PROTOCOL))
        foreigners = self._foreign.found()
        everything = self.links()
        own = [f for f in everything if naming.is_own_device(f.name) or is_pod_link(f)]
        names = {f.index: f.name for f in own}
        self.indexes = {name: index for index, name in names.items()}
        device_indexes = {f.index for f in own if naming.is_own_device(f.name)}
        # A direct path uses a device of the host.
        ours = self._routes.read(found_routes, {f.index: f.name for f in everything})
        return KernelState(
            links=frozenset(f.link for f in own if f.link is not None),
            intruders=frozenset(Intruder(f.name, f.group) for f in everything if is_intruder(f)),
            addresses=frozenset(
                _address(a, names)
                for a in map(addresses.decode, found_addresses)
                if a is not None and a.index in device_indexes
            ),
            routes=frozenset(each for each in ours if isinstance(each, Route)),
            in_flux=frozenset(each for each in ours if not isinstance(each, Route)),
            rules=found_rules,
            before_main=_before_main(_present(map(rules.decode_foreign, all_rules))),
            neighbours=frozenset(self._neighbours.read(found_neighbours, names)),
            fdb=self._fdb({f.index: f.name for f in own if f.kind == LinkKind.VXLAN}),
            sysctls=_switches(sysctls, forwarding, names),
            accepts=foreigners.accepts,
            blockers=foreigners.blockers,
            forward_chains=foreigners.chains,
            misplaced=foreigners.misplaced,
            is_marking=foreigners.is_marking,
            ruleset=body,
            sets=sets,
        )

    def links(self) -> list[FoundLink]:
        """All devices of the namespace."""
        return [links.decode(message) for message in self._socket.dump(links.dump())]

    def uplinks(self, wanted: Iterable[Prefix]) -> list[Uplink]:
        """See `api.Kernel`."""
        by_index = {f.index: f for f in self.links()}
        holders = {
            found.address: (by_index[found.index], found.length)
            for found in map(addresses.decode, self._socket.dump(addresses.dump()))
            if found is not None and found.index in by_index
        }
        return [
            Uplink(address, device.name, device.mtu, length, device.is_loopback)
            for address in wanted
            if address in holders
            for device, length in [holders[address]]
        ]

    def ways(self, destinations: Iterable[Prefix]) -> frozenset[Way]:
        """See `api.Kernel`."""
        devices = {f.index: f for f in self.links() if not f.is_loopback}
        return frozenset(
            Way(destination.family, device.name, min(device.mtu, hop.mtu or device.mtu), source)
            for destination in destinations
            for source, hops in [self._next_hops(destination)]
            for hop in hops
            for device in [devices.get(hop.index)]
            if device is not None and not naming.is_own_device(device.name)
        )

    def wired_bridges(self) -> frozenset[str]:
        """See `api.Kernel`."""
        found = self.links()
        masters = {f.master for f in found if f.kind in _CARD_KINDS}
        return frozenset(f.name for f in found if f.kind == LinkKind.BRIDGE and f.index in masters)

    def _next_hops(self, destination: Prefix) -> tuple[Prefix | None, list[routes.NextHop]]:
        """The possible devices for a packet, and the source address that the kernel would use.
        Empty without a route."""
        try:
            chosen = routes.decode_source(self._socket.get(routes.get(destination)))
            matched = self._socket.get(routes.get(destination, matched=True))
        except NetlinkError:
            return None, []
        return chosen, routes.decode_next_hops(matched)

    def addresses(self) -> frozenset[Prefix]:
        """All addresses of the host."""
        found = map(addresses.decode, self._socket.dump(addresses.dump()))
        return frozenset(address.address for address in found if address is not None)

    def source_rules(self) -> list[SourceRule]:
        """See `api.Kernel`."""
        return [each for each in map(rules.decode_source, self._rules()) if each]

    def device_addresses(self) -> list[DeviceAddress]:
        """See `api.Kernel`."""
        devices = {f.index: f for f in self.links()}
        return [
            DeviceAddress(
                device.name,
                found.address,
                found.length,
                is_usable=device.is_running and not found.is_tentative,
                is_preferred=found.scope == addresses.SCOPE_GLOBAL and not found.is_deprecated,
            )
            for found in map(addresses.decode, self._socket.dump(addresses.dump()))
            if found is not None and (device := devices.get(found.index))
        ]

    def foreign_routes(self) -> list[HostRoute]:
        """See `api.Kernel`."""
        names = {f.index: f.name for f in self.links()}
        found = (routes.decode(message) for message in self._dump_families(routes.dump))
        others = (
            route
            for route in found
            if route is not None
            and route.protocol != ROUTE_PROTOCOL
            # An address on a device with one of our names, perhaps from an earlier Weave Net.
            and not naming.is_own_device(names.get(route.index, ""))
        )
        return host_routes(others, _present(map(rules.decode_foreign, self._rules())), names)

    def _rules(self) -> list[Message]:
        return self._dump_families(rules.dump)

    def old_weave(self) -> OldWeave:
        """See `api.Kernel`."""
        found = self.links()
        pods = [f.name for f in found if _is_pod_name(f) and not is_pod_link(f)]
        devices = [f.name for f in found if f.name in _OLD_DEVICES or _is_old_device(f)]
        return OldWeave(tuple(sorted(pods)), tuple(sorted(devices)))

    def _dump_families(self, request: Callable[[Family], Request]) -> list[Message]:
        return [message for family in Family for message in self._socket.dump(request(family))]

    def _fdb(self, names: dict[int, str]) -> frozenset[FdbEntry]:
        messages = (m for index in names for m in self._socket.dump(neighbours.dump_fdb(index)))
        return frozenset(self._fdb_entries.read(messages, names))


def is_intruder(found: FoundLink) -> bool:
    """Whether the guard would mistake a foreign device for one of ours."""
    groups = (naming.POD_GROUP, naming.TUNNEL_GROUP)
    is_ours = found.link is not None and (naming.is_own_device(found.name) or is_pod_link(found))
    return found.group in groups and not is_ours


def is_pod_link(found: FoundLink) -> bool:
    """Whether a device is the host end of a link that the router created.

    Weave Net uses the same names. Our devices have their group from the start, and soon an alias.
    """
    if not _is_pod_name(found):
        return False
    has_group = found.link is not None and found.link.group == naming.POD_GROUP
    return has_group or naming.parse_alias(found.alias) is not None


def _is_old_device(found: FoundLink) -> bool:
    """Whether it has one of our names, but not the properties of our devices."""
    if found.name == naming.BRIDGE:
        return found.mac != naming.GATEWAY_MAC
    return found.name in naming.VXLAN.values() and (
        found.link is None or found.link.group != naming.TUNNEL_GROUP
    )


def _is_pod_name(found: FoundLink) -> bool:
    return found.kind == LinkKind.VETH and found.name.startswith(naming.POD_LINK_PREFIX)


def _route(message: Message, names: Mapping[int, str]) -> Route | RouteKey | None:
    """One of our routes. Only its key if its device is not listed because it came or went just
    now."""
    found = routes.decode(message)
    route = routes.to_route(found, names) if found is not None else None
    if found is None or route is None:
        return None
    is_in_flux = found.index and route.kind is RouteKind.UNICAST and not route.link
    return route.key if is_in_flux else route


def _before_main(found: Iterable[rules.FoundRule]) -> dict[Family, range]:
    whole = (rule for rule in found if not rule.is_selective and rule.destination is None)
    first = {(r.family, r.table): r.preference for r in sorted(whole, key=lambda r: -r.preference)}
    return {
        family: range(first.get((family, routes.LOCAL_TABLE), 0) + 1, main)
        for (family, table), main in first.items()
        if table == MAIN_TABLE
    }


def _switches(
    named: Iterable[str], forwarding: Iterable[Message], names: Mapping[int, str]
) -> frozenset[Sysctl]:
    read = {path: value for path in named if (value := sysctl.read(path)) is not None}
    for message in forwarding:
        name, forwards = names.get(netconf.index(message) or 0), netconf.forwards(message)
        if name is not None and forwards is not None:
            read[switches.device_forwarding(name)] = str(int(forwards))
    return frozenset(Sysctl(path, value) for path, value in read.items())


def _present(found: Iterable[T | None]) -> frozenset[T]:
    return frozenset(item for item in found if item is not None)


def _address(found: FoundAddress, names: dict[int, str]) -> Address:
    return Address(
        names[found.index],
        found.address,
        0 if found.length == found.address.length else found.length,
        found.scope == addresses.SCOPE_LINK,
    )
