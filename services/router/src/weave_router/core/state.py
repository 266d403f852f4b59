"""The state of the kernel as frozen values. Planner, differ and kernel all use them.

A `KernelState` is either the desired or the found state. It holds only objects of the router,
unless a field says otherwise. Two values of one kind with the same `key` are the same kernel
object, perhaps with other properties.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from weave_model.egress import MAX_ENTRIES
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix, format_address

# Identifies our routes and rules (rtnetlink: rtm_protocol).
ROUTE_PROTOCOL = 84
MAIN_TABLE = 254
# A table for each entry of the option `egress`, and one more. The bits of the mark that select one.
EGRESS_TABLES = range(67_840, 67_840 + MAX_ENTRIES + 1)
EGRESS_MASK = 0xFF000000
# The names of all its sets begin with this.
EGRESS_SETS = "egress"
# Its default routes have a protocol of their own.
EGRESS_PROTOCOL = 85
# The table of `planner.detours`, and the value of the bits EGRESS_MASK that selects it.
DETOUR_TABLE, DETOUR_MARK = EGRESS_TABLES.stop, 0x01000000
# The table of `planner.relayed_ends`, and those of the feature `node_addresses`.
RELAY_TABLE, NODE_TABLE, LAST_RESORT_TABLE = range(DETOUR_TABLE + 1, DETOUR_TABLE + 4)
# The routes in all these have EGRESS_PROTOCOL. The router reads them only while a rule needs them.
MARKED_TABLES = range(EGRESS_TABLES.start, LAST_RESORT_TABLE + 1)
# The routing rules of the mode `on` have this preference, or jump to it. It is after the host's.
LAST_PREFERENCE = 6_784_000
# The metric of our routes. The kernel chooses these if none is given (IP6_RT_PRIO_USER).
ROUTE_METRIC = {Family.IPV4: 0, Family.IPV6: 1024}


class LinkKind(enum.StrEnum):
    """Kinds of devices that the router creates. The value is the kernel's name of the kind."""

    BRIDGE = "bridge"
    VXLAN = "vxlan"
    VETH = "veth"
    WIREGUARD = "wireguard"


@dataclass(frozen=True, slots=True)
class Vxlan:
    """The settings of a VXLAN device. The kernel can change only `local` later."""

    vni: int
    port: int
    family: Family
    # Source address of the tunnel. None: the route decides. Devices of the IPv6 underlay need one.
    local: Prefix | None
    learning: bool = False
    dont_fragment: bool = True
    ttl: int = 64
    # None: the ephemeral ports. It is only planned, and never found.
    source_ports: range | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Link:
    """A device. For a pod's veth pair, it is the host end."""

    name: str
    kind: LinkKind
    mac: bytes
    mtu: int
    up: bool = True
    alias: str = ""
    vxlan: Vxlan | None = None
    # No automatic IPv6 link-local address (addrgenmode none), so no DAD and no router
    # solicitations.
    addrgen_none: bool = True
    # Whether it belongs to a bridge. Ours never do.
    master: bool = False
    # The rules know by this group where a packet comes from.
    group: int = 0
    # Whether the kernel answers ARP here. Requests of unknown hosts would fill the neighbour table,
    # which all namespaces of the machine share.
    arp: bool = True
    # A process does the work of the kernel's WireGuard. It is only found, and never planned.
    is_tun: bool = field(default=False, compare=False)

    @property
    def key(self) -> str:
        """Links are identified by name."""
        return self.name

    @property
    def fixed_properties(self) -> tuple[object, ...]:
        """The properties that only a new device can have."""
        return (self.kind, replace(self.vxlan, local=None) if self.vxlan is not None else None)

    def __str__(self) -> str:
        return f"link {self.name}"


@dataclass(frozen=True, slots=True)
class Intruder:
    """A foreign device in one of our groups. The guard would mistake it for one of ours.

    A pod with NET_ADMIN can put such a device on its node. The router removes it from the group.
    """

    link: str
    group: int

    @property
    def key(self) -> Intruder:
        """All fields."""
        return self

    def __str__(self) -> str:
        return f"foreign device {self.link} in group {self.group}"


@dataclass(frozen=True, slots=True)
class Address:
    """An address of a device, without duplicate detection."""

    link: str
    prefix: Prefix
    # Prefix length of the network on the link. 0: full length.
    length: int = 0
    # Scope link: the kernel never uses it as the source for other networks.
    link_scope: bool = False

    @property
    def key(self) -> tuple[str, Prefix]:
        """Device and address."""
        return self.link, self.prefix

    def __str__(self) -> str:
        return f"address {self.prefix} on {self.link}"


# Table and destination.
RouteKey = tuple[int, Prefix]


class RouteKind(enum.IntEnum):
    """Route types. The values are the kernel's RTN_*."""

    UNICAST = 1
    UNREACHABLE = 7
    THROW = 9


@dataclass(frozen=True, slots=True)
class Route:
    """A route of the router."""

    destination: Prefix
    kind: RouteKind = RouteKind.UNICAST
    table: int = MAIN_TABLE
    link: str = ""
    gateway: Prefix | None = None
    onlink: bool = False
    source: Prefix | None = None
    # 0: the MTU of the device.
    mtu: int = 0

    @property
    def key(self) -> RouteKey:
        """Table and destination. The router has one route for each."""
        return self.table, self.destination

    @property
    def takes_rest(self) -> bool:
        """Whether it refuses the packets that no route to a pod or a peer takes."""
        return self.kind is RouteKind.UNREACHABLE or self.link == FOOTPRINT.bridge

    @property
    def protocol(self) -> int:
        """The number by which the router knows it."""
        return EGRESS_PROTOCOL if self.table in MARKED_TABLES else ROUTE_PROTOCOL

    def __str__(self) -> str:
        table = "" if self.table == MAIN_TABLE else f" table {self.table}"
        return f"route {self.destination}{table}"


@dataclass(frozen=True, slots=True)
class Rule:
    """A policy rule of the router: packets to `destination` use `table`.

    A rule for RELAY_TABLE leaves out the node's own tunnel packets.
    """

    preference: int
    table: int
    destination: Prefix
    # Only packets with this value in the bits of EGRESS_MASK. 0: all.
    mark: int = 0
    # The rule ignores routes of the table with a shorter prefix.
    shortest: int = 0
    # Packets skip all rules before this preference, and `table` is 0. 0: they skip none.
    goto: int = 0
    # Only ICMP errors "port unreachable" that the node itself sends from these addresses.
    errors_from: Prefix | None = None

    @property
    def key(self) -> Rule:
        """A rule cannot be changed, only replaced."""
        return self

    @property
    def is_guard(self) -> bool:
        """Whether it is one of `precedence.guards`."""
        return LAST_PREFERENCE in (self.preference, self.goto)

    @property
    def is_for_marked_table(self) -> bool:
        """Whether it has a mark, or leads to one of MARKED_TABLES."""
        return bool(self.mark) or self.table in MARKED_TABLES

    def __str__(self) -> str:
        mark = f" for mark {self.mark:#x}" if self.mark else ""
        if self.errors_from:
            return f"rule {self.preference} for ICMP errors from {self.errors_from}"
        return f"rule {self.preference} to {self.destination}{mark}"


@dataclass(frozen=True, slots=True)
class Neighbour:
    """A permanent neighbour entry."""

    link: str
    address: Prefix
    mac: bytes

    @property
    def key(self) -> tuple[str, Prefix]:
        """Device and address."""
        return self.link, self.address

    def __str__(self) -> str:
        return f"neighbour {_bare(self.address)} on {self.link}"


@dataclass(frozen=True, slots=True)
class FdbEntry:
    """The tunnel end behind a MAC address."""

    link: str
    mac: bytes
    remote: Prefix
    # The UDP port there. 0: that of the device.
    port: int = 0

    @property
    def key(self) -> FdbEntry:
        """All fields: a MAC address can have several ends, of which all but one are wrong."""
        return self

    def __str__(self) -> str:
        port = f" port {self.port}" if self.port else ""
        return f"forwarding entry {self.mac.hex(':')} to {_bare(self.remote)}{port} on {self.link}"


@dataclass(frozen=True, slots=True)
class Sysctl:
    """A kernel setting, by its path below /proc/sys."""

    path: str
    value: str

    @property
    def key(self) -> str:
        """The path."""
        return self.path

    def __str__(self) -> str:
        return f"sysctl {self.path.replace('/', '.')}"


@dataclass(frozen=True, slots=True)
class Binding:
    """An open port: this device may send only from this MAC address and this IP address."""

    link: str
    mac: bytes
    address: Prefix

    def __str__(self) -> str:
        return f"binding {self.link} {self.mac.hex(':')} {_bare(self.address)}"


@dataclass(frozen=True, slots=True)
class Accept:
    """Our rule in a foreign forward chain. It accepts packets with our mark."""

    family: str
    table: str
    chain: str

    @property
    def key(self) -> Accept:
        """All fields."""
        return self

    def __str__(self) -> str:
        return f"accept rule in chain {self.family} {self.table} {self.chain}"


# Rules of iptables-legacy can be read, but the router cannot add any.
LEGACY_CHAIN = Accept("iptables-legacy", "filter", "FORWARD")
LEGACY_CHAINS = {
    Family.IPV4: LEGACY_CHAIN,
    Family.IPV6: Accept("ip6tables-legacy", "filter", "FORWARD"),
}


@dataclass(frozen=True, slots=True)
class Blocker:
    """A foreign forward chain that may drop the packets that we forward."""

    where: Accept
    priority: int
    # It has a catch-all refusal, and no process owns its table.
    takes_rule: bool = True


Element = Prefix | Binding
KernelObject = Link | Intruder | Address | Route | Rule | Neighbour | FdbEntry | Sysctl | Accept


@dataclass(frozen=True, slots=True)
class KernelState:
    """All that the router owns in the kernel."""

    links: frozenset[Link] = frozenset()
    # Only in a found state.
    intruders: frozenset[Intruder] = frozenset()
    addresses: frozenset[Address] = frozenset()
    routes: frozenset[Route] = frozenset()
    # Only in a found state: routes whose device came or went during the read. They only cause
    # another read.
    in_flux: frozenset[RouteKey] = frozenset()
    rules: frozenset[Rule] = frozenset()
    # Only in a found state: the preferences between the host's first rules that lead all packets to
    # the local and to the main table.
    before_main: Mapping[Family, range] = field(default_factory=dict, compare=False)
    neighbours: frozenset[Neighbour] = frozenset()
    fdb: frozenset[FdbEntry] = frozenset()
    sysctls: frozenset[Sysctl] = frozenset()
    accepts: frozenset[Accept] = frozenset()
    # Foreign chains, only in a found state: those that drop by policy, and all forward chains.
    blockers: frozenset[Blocker] = frozenset()
    forward_chains: frozenset[Blocker] = frozenset()
    # Only in a found state: those of `accepts` that do not stand directly before the catch-all.
    misplaced: frozenset[Accept] = frozenset()
    # Only in a found state: our table marks forwarded packets.
    is_marking: bool = False
    # Text of the nftables table without the elements of its sets. Empty: there is no table.
    ruleset: str = ""
    # Elements of its sets, by name.
    sets: Mapping[str, frozenset[Element]] = field(default_factory=dict)

    @property
    def has_egress(self) -> bool:
        """Whether sets or policy rules of the option `egress` are there."""
        has_sets = any(name.startswith(EGRESS_SETS) for name in self.sets)
        others = DETOUR_TABLE, NODE_TABLE
        return has_sets or any(rule.mark and rule.table not in others for rule in self.rules)

    @property
    def has_marked_routes(self) -> bool:
        """Whether one of MARKED_TABLES is in use."""
        return self.has_egress or any(rule.is_for_marked_table for rule in self.rules)

    def without_egress(self) -> KernelState:
        """The same without MARKED_TABLES and their policy rules."""
        if not self.has_marked_routes:
            return self
        return replace(
            self,
            routes=frozenset(each for each in self.routes if each.table not in MARKED_TABLES),
            rules=frozenset(each for each in self.rules if not each.is_for_marked_table),
        )


def _bare(prefix: Prefix) -> str:
    return format_address(prefix.family, prefix.address)
