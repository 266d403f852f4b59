"""The options that decide what the kernel holds, with the environment names of Weave Net.

Node, planner and rules get them whole, so an option that is declared here needs no further copy.
`config.py` adds the options of the process, such as its sockets.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta

from weave_model.egress import Entry, check_entries, parse_entry
from weave_model.options import option, parse_count, parse_interval
from weave_model.prefix import Prefix
from weave_model.usable import DEFAULT_RANGE, parse_range
from weave_router.core.encryption import Mode
from weave_router.core.gateways import Gateway, parse_gateway
from weave_router.core.trust import MAX_SUBNETS

# The size that every IPv4 link can carry (RFC 791), and the largest MTU of a device.
MIN_MTU = 576
MAX_MTU = 65535
# Far above what a node carries, and within the 32 bits that nftables has for a burst.
_MAX_LIMIT = 10_000_000


class FastPath(enum.Enum):
    """Whether the node uses a fast path for known connections."""

    OFF = "off"
    # If the kernel can.
    AUTO = "auto"


class Drift(enum.Enum):
    """What the router does when its objects in the kernel were changed."""

    REPAIR = "repair"
    OBSERVE = "observe"


def parse_mtu(text: str) -> int:
    """Reads the MTU of the overlay. 0: derived from the underlay. Raises ValueError."""
    mtu = parse_count(text)
    if mtu and not MIN_MTU <= mtu <= MAX_MTU:
        raise ValueError(f"expected 0 or {MIN_MTU} to {MAX_MTU}")
    return mtu


def _parse_limit(least: int, most: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if (number := parse_count(text)) and not least <= number <= most:
            raise ValueError(f"expected 0 or {least} to {most}")
        return number

    return parse


def _parse_most(most: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not 1 <= (number := parse_count(text)) <= most:
            raise ValueError(f"expected 1 to {most}")
        return number

    return parse


@dataclass(frozen=True, kw_only=True)
class Settings:
    """What the operator has configured. Raises ValueError if options contradict each other.

    Ranges, MTU, encryption, multicast and fast path also depend on the cluster or the kernel. The
    planner's `Options` have what is in effect.
    """

    ipalloc_range: tuple[Prefix, ...] = option(
        (DEFAULT_RANGE,),
        env="IPALLOC_RANGE",
        parse=parse_range,
        chart="ipam.ranges",
        harmless=True,
        help="address ranges for pods, one per family, the same on all nodes",
    )
    migration_from: tuple[Prefix, ...] = option(
        (),
        parse=parse_range,
        chart="migration.from",
        harmless=True,
        help="pod CIDRs of an old network that runs on the same nodes during a migration",
    )
    mtu: int = option(
        0,
        env="WEAVE_MTU",
        parse=parse_mtu,
        chart="mtu",
        harmless=True,
        help="MTU of the overlay; 0: that of the underlay minus the tunnel headers",
    )
    no_masq_local: bool = option(
        True,
        env="NO_MASQ_LOCAL",
        chart="noMasqLocal",
        harmless=True,
        help="keep the address of an outside client that connects to a pod through its node",
    )
    non_masquerade_cidrs: tuple[Prefix, ...] = option(
        (),
        parse=Prefix.parse,
        chart="nonMasqueradeCidrs",
        harmless=True,
        help="networks that route the pod range to the nodes; packets between them and pods keep "
        "their addresses",
    )
    published_only: bool = option(
        False,
        harmless=True,
        help="other networks reach containers, and containers reach other bridges of their host, "
        "only through published ports; after `weave launch` the default is true",
    )
    direct: bool = option(
        False,
        env="WEAVE_DIRECT",
        chart="direct",
        harmless=True,
        help="use no tunnel to peers on the same link that allow it, too, once probes pass",
    )
    encryption: Mode = option(
        Mode.OFF,
        env="WEAVE_ENCRYPTION",
        chart="encryption",
        harmless=True,
        help="encryption between nodes: off, permissive (if the peer can) or on; "
        "with WEAVE_PASSWORD the default is on",
    )
    trusted_subnets: tuple[Prefix, ...] = option(
        (),
        parse=Prefix.parse,
        chart="trustedSubnets",
        harmless=True,
        help="subnets of the underlay; packets of pods are not encrypted between two nodes that "
        "both trust all addresses of the other one",
    )
    gateway_pods: tuple[Gateway, ...] = option(
        (),
        parse=parse_gateway,
        chart="gatewayPods",
        harmless=True,
        help="NAMESPACE/POD=NETWORK: the pod may send with source addresses of the network; "
        "* in POD is any text",
    )
    egress: tuple[Entry, ...] = option(
        (),
        parse=parse_entry,
        chart="egress",
        harmless=True,
        help="NAMESPACE[/POD]=ADDRESS[+ADDRESS][@NETWORK[+NETWORK]]: the pods reach the networks, "
        "or all outside the cluster, only from one of the addresses; the first entry that fits "
        "applies",
    )
    reserve_mtu: bool = option(
        False,
        chart="reserveMtu",
        harmless=True,
        help="leave room for encryption in the MTU of pods while encryption is off; then the MTU "
        "stays the same when it is turned on; with WEAVE_PASSWORD the default is true",
    )
    multicast: bool = option(
        True,
        chart="multicast.enabled",
        harmless=True,
        help="carry multicast and broadcast between pods",
    )
    fast_path: FastPath = option(
        FastPath.OFF,
        env="WEAVE_FAST_PATH",
        chart="fastPath",
        harmless=True,
        help="fast path for known connections: off, or auto (if the kernel can)",
    )
    fast_path_delay: timedelta = option(
        timedelta(minutes=4),
        env="WEAVE_FAST_PATH_DELAY",
        parse=parse_interval,
        help="before Linux 6.6: the age at which a pod gets a fast path; other CNI plugins can "
        "configure its port until then",
    )
    conntrack_limit: int = option(
        90,
        env="WEAVE_CONNTRACK_LIMIT",
        parse=_parse_limit(50, 98),
        harmless=True,
        help="percent of the conntrack table at which the router makes room, at the cost of the "
        "pods with the most entries; 0: never",
    )
    incomplete_fragment_limit: int = option(
        1000,
        env="WEAVE_INCOMPLETE_FRAGMENT_LIMIT",
        parse=_parse_limit(1, _MAX_LIMIT),
        harmless=True,
        help="IP fragments per second of a sender that completes no datagram, or whose incomplete "
        "datagrams fill the memory for reassembly; 0: no limit",
    )
    neighbour_limit: int | None = option(
        None,
        env="WEAVE_NEIGHBOUR_LIMIT",
        parse=_parse_limit(25, _MAX_LIMIT),
        harmless=True,
        help="hosts in the node's own networks that its pods may open connections to within 3 s; "
        "default: 5/8 of gc_thresh3; 0: no limit",
    )
    join_limit: int = option(
        10,
        env="WEAVE_JOIN_LIMIT",
        parse=_parse_limit(1, _MAX_LIMIT),
        harmless=True,
        help="IGMP and MLD reports per second of a pod; 0: no limit",
    )
    broadcast_limit: int = option(
        100,
        env="WEAVE_BROADCAST_LIMIT",
        parse=_parse_limit(1, _MAX_LIMIT),
        harmless=True,
        help="broadcast packets per second of a pod; 0: no limit",
    )
    group_limit: int = option(
        64,
        env="WEAVE_GROUP_LIMIT",
        parse=_parse_most(1000),
        harmless=True,
        help="multicast groups of a pod",
    )
    membership_limit: int = option(
        2046,
        env="WEAVE_MEMBERSHIP_LIMIT",
        parse=_parse_most(65_536),
        harmless=True,
        help="memberships in multicast groups of all pods of a node",
    )
    remote_membership_limit: int = option(
        8192,
        env="WEAVE_REMOTE_MEMBERSHIP_LIMIT",
        parse=_parse_most(65_536),
        harmless=True,
        help="pairs of a multicast group and another node that a node sends copies for",
    )
    drift: Drift = option(
        Drift.REPAIR, help="reaction to changed kernel objects: repair or observe"
    )
    resync_interval: timedelta = option(
        timedelta(seconds=60),
        parse=parse_interval,
        help="how often the complete kernel state is compared",
    )

    def __post_init__(self) -> None:
        if self.direct and self.encryption is not Mode.OFF:
            raise ValueError(
                "option direct: packets without a tunnel cannot be encrypted; "
                "set WEAVE_ENCRYPTION=off"
            )
        if (count := len(self.trusted_subnets)) > MAX_SUBNETS:
            raise ValueError(
                f"option trusted-subnets: {count} subnets, at most {MAX_SUBNETS} are allowed"
            )
        try:
            check_entries(self.egress)
        except ValueError as error:
            raise ValueError(f"option egress: {error}") from error
        families = [prefix.family for prefix in self.ipalloc_range]
        if len(families) != len(set(families)):
            ranges = ", ".join(map(str, self.ipalloc_range))
            raise ValueError(f"option ipalloc-range: {ranges} has two ranges of one family")

    @property
    def repairs_drift(self) -> bool:
        """False: changes by other programs are only reported."""
        return self.drift is Drift.REPAIR

    @property
    def resync_interval_s(self) -> float:
        """`resync_interval` in seconds."""
        return self.resync_interval.total_seconds()
