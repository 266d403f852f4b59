"""The network between the nodes as this node sees it: which devices lead to the peers and to the
outside.

The device with a node's address need not be one of them. In a routed fabric the address is on the
loopback device, and several uplinks lead to it.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix

# MTU of Ethernet, if the device to the peers is unknown.
_DEFAULT_MTU = 1500


@dataclass(frozen=True, slots=True)
class SourceRule:
    """A policy rule of the host for its own packets from `source`. The rest is as in `Rule`."""

    source: Prefix
    preference: int
    table: int
    destination: Prefix
    shortest: int = 0


@dataclass(frozen=True, slots=True)
class DeviceAddress:
    """An address of the host. `length` is that of the network on the link."""

    link: str
    address: Prefix
    length: int
    # Its device runs, and no other host has it as far as the kernel knows.
    is_usable: bool = True
    # The kernel may choose it as the source for other networks.
    is_preferred: bool = True

    @property
    def network(self) -> Prefix:
        """The network on the link."""
        size = 1 << (self.address.family.bits - self.length)
        return Prefix(self.address.family, self.address.address // size * size, self.length)


@dataclass(frozen=True, slots=True)
class Uplink:
    """The device with one of the node's underlay addresses."""

    address: Prefix
    name: str
    mtu: int
    # The prefix length of the network on the link.
    length: int = 32
    # No packet leaves the node through it.
    is_loopback: bool = False

    def reaches(self, address: Prefix) -> bool:
        """Whether an address is on the same link."""
        shift = self.address.family.bits - self.length
        is_near = self.address.address >> shift == address.address >> shift
        return self.address.family is address.family and is_near


@dataclass(frozen=True, slots=True)
class Way:
    """A device that leads to other hosts, and the source address that the kernel uses there."""

    family: Family
    link: str
    mtu: int
    source: Prefix | None = None


@dataclass(frozen=True, slots=True)
class Underlay:
    """Facts about the underlay. `peers` and `outside` say how these are reached."""

    uplinks: tuple[Uplink, ...] = ()
    peers: frozenset[Way] = frozenset()
    outside: frozenset[Way] = frozenset()
    # Bridges with a network card among their ports.
    wired: frozenset[str] = frozenset()
    # See `rules.unmasqueraded`.
    aliases: tuple[Prefix, ...] = ()

    @property
    def lan_devices(self) -> frozenset[str]:
        """Devices that lead to other machines, whatever addresses the peers claim."""
        return self.wired | {way.link for way in self.outside} | {u.name for u in self.uplinks}

    @property
    def devices(self) -> tuple[str, ...]:
        """All devices that connect the node to other hosts."""
        names = {way.link for way in self.peers | self.outside}
        return tuple(sorted(names | {u.name for u in self.uplinks if not u.is_loopback}))

    def narrowest(self, family: Family) -> Way:
        """The way with the smallest MTU that tunnels of a family use. Without peers it is that of
        the node's address, or else the default route."""
        ways = [way for way in self.peers if way.family is family]
        own = (u for u in self.uplinks if u.address.family is family and not u.is_loopback)
        holders = {u.name: Way(family, u.name, u.mtu) for u in own}
        # The default route of such a device may have a smaller MTU.
        routes = [
            w for w in self.outside if w.family is family and (w.link in holders or not holders)
        ]
        unknown = Way(family, "the underlay", _DEFAULT_MTU)
        return min(ways or [*holders.values(), *routes] or [unknown], key=lambda w: (w.mtu, w.link))

    def pod_mtu(self, overlay_mtu: int, families: Collection[Family]) -> int:
        """The MTU that also fits the ways to the outside, where packets have no tunnel headers."""
        outside = (way.mtu for way in self.outside if way.family in families)
        return min([overlay_mtu, *outside])

    @property
    def routes_choose_source(self) -> bool:
        """Whether routing may choose the source address of IPv4 tunnel packets.

        Peers accept only the addresses that they know. With several uplinks, each packet should
        have the address of its own uplink, because some networks check this.
        """
        told = {u.address for u in self.uplinks if u.address.family is Family.IPV4}
        sources = {way.source for way in self.peers if way.family is Family.IPV4}
        return len(told) > 1 and bool(sources) and sources <= told
