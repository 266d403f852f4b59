"""The options of the router, with the environment names of Weave Net."""

from __future__ import annotations

import enum
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.options import option, parse_count, parse_interval
from weave_model.prefix import Prefix
from weave_model.usable import DEFAULT_RANGE, parse_range
from weave_router.core.attach.gateways import Gateway, parse_gateway
from weave_router.core.encryption import Mode
from weave_router.core.planner.flow_cache import FastPath
from weave_router.core.trust import MAX_SUBNETS
from weave_runtime import compiled
from weave_runtime.addresses import parse_listener, parse_socket
from weave_runtime.cluster_ranges import RangeOptions
from weave_runtime.option_values import parse_bool, parse_folder
from weave_runtime.options import StoreOptions

# The size that every IPv4 link can carry (RFC 791), and the largest MTU of a device.
MIN_MTU = 576
MAX_MTU = 65535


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


def parse_proc_sys(text: str) -> Path:
    """Reads the directory of the kernel settings. Raises ValueError if it has none."""
    if not (Path(text) / "net" / "ipv4").is_dir():
        raise ValueError("expected the host's /proc/sys or a mount of it; this one has no net/ipv4")
    return Path(text)


@dataclass(frozen=True, kw_only=True)
class Config(StoreOptions, RangeOptions):
    """All options of the router."""

    socket_path: Path = option(
        Path("/run/weave/router/api.sock"),
        env="WEAVE_ROUTER_SOCKET_PATH",
        former_env="WEAVE_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/router"),
        env="WEAVE_ROUTER_STATE_DIR",
        former_env="WEAVE_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        f"127.0.0.1:{FOOTPRINT.router_http_port}",
        env="WEAVE_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health, readiness and metrics; empty: off",
    )
    metrics_addr: str = option(
        "",
        env="WEAVE_ROUTER_METRICS_ADDR",
        former_env="WEAVE_METRICS_ADDR",
        parse=parse_listener,
        retired="give it to gossip and ipam, which serve the metrics of all services",
        help="a second host:port like --http-addr; prefer --metrics-addr of gossip and ipam",
    )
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
    nickname: str = option(
        "", chart="", help="name of this node if nodes share a store; default: the host's name"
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
        parse=parse_bool,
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
    direct: bool = option(
        False,
        env="WEAVE_DIRECT",
        parse=parse_bool,
        chart="direct",
        harmless=True,
        help="use no tunnel to peers on the same link that allow it, too, once probes pass",
    )
    encryption: Mode = option(
        Mode.OFF,
        env="WEAVE_ENCRYPTION",
        chart="encryption",
        harmless=True,
        help="experimental encryption between nodes: off, permissive (if the peer can) or on; "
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
    reserve_mtu: bool = option(
        False,
        parse=parse_bool,
        chart="reserveMtu",
        harmless=True,
        help="leave room for encryption in the MTU of pods while encryption is off; then the MTU "
        "stays the same when it is turned on; with WEAVE_PASSWORD the default is true",
    )
    sleeve_socket: Path | None = option(
        None,
        parse=parse_socket,
        chart="encryption",
        harmless=True,
        help="unix socket for the experimental process weave_sleeve, which encrypts packets if the "
        "kernel has no WireGuard; default: none",
    )
    multicast: bool = option(
        True,
        parse=parse_bool,
        chart="multicast.enabled",
        harmless=True,
        help="carry multicast and broadcast between pods",
    )
    fast_path: FastPath = option(
        FastPath.OFF,
        env="WEAVE_FAST_PATH",
        chart="fastPath",
        harmless=True,
        help="experimental fast path for known connections: off, or auto (if the kernel can)",
    )
    fast_path_delay: timedelta = option(
        timedelta(minutes=4),
        env="WEAVE_FAST_PATH_DELAY",
        parse=parse_interval,
        help="before Linux 6.6: the age at which a pod gets a fast path; other CNI plugins can "
        "configure its port until then",
    )
    programs: Path = option(
        compiled.installed("flow_cache.o"),
        help="compiled programs of the fast path",
    )
    proc_sys: Path = option(
        Path("/proc/sys"),
        parse=parse_proc_sys,
        chart="",
        harmless=True,
        help="directory of writable kernel settings; in a container, a mount of the host's",
    )
    drift: Drift = option(
        Drift.REPAIR, help="reaction to changed kernel objects: repair or observe"
    )
    resync_interval: timedelta = option(
        timedelta(seconds=60),
        parse=parse_interval,
        help="how often the complete kernel state is compared",
    )

    @property
    def store_owner(self) -> str:
        """Separates the state from that of other nodes in the same store."""
        return f"router:{self.nickname or socket.gethostname()}"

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
        families = [prefix.family for prefix in self.ipalloc_range]
        if len(families) != len(set(families)):
            ranges = ", ".join(map(str, self.ipalloc_range))
            raise ValueError(f"option ipalloc-range: {ranges} has two ranges of one family")


def with_implied_options(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Adds the defaults that a mesh secret implies: a reserved MTU, and the mode `on` as in Weave
    Net. An optional secret implies no mode, because other nodes may lack it."""
    try:
        is_optional = parse_bool(environ.get("WEAVE_PASSWORD_OPTIONAL") or "false")
    except ValueError:
        # gossip reports this value.
        is_optional = False
    if not environ.get("WEAVE_PASSWORD"):
        return environ
    implied = {"WEAVE_RESERVE_MTU": "true"}
    if not is_optional:
        implied["WEAVE_ENCRYPTION"] = Mode.ON.value
    return {**environ, **{name: environ.get(name) or value for name, value in implied.items()}}
