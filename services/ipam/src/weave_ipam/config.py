"""The options of ipam, with the environment names of Weave Net."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from weave_ipam.core.values.options import (
    DEFAULT_QUARANTINE_S,
    Agreed,
    Consensus,
    FamilyOptions,
    InitMode,
    Observer,
    Seeded,
)
from weave_model.options import option
from weave_model.peer import parse_unicast_name
from weave_model.prefix import Family, Prefix
from weave_model.ring import Genesis
from weave_model.usable import DEFAULT_RANGE, parse_range
from weave_runtime.configuration.addresses import parse_listener, parse_socket
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.filesystem.cluster_ranges import RangeOptions
from weave_runtime.lifecycle.options import MetricsOptions, StoreOptions

# No mesh has more peers. A larger number is a typing error.
MAX_VOTERS = 10_000


@dataclass(frozen=True, slots=True)
class GuessedConsensus:
    """The default, as in Weave Net: the targets of gossip and this peer elect the first ring."""


Init = InitMode | GuessedConsensus


def parse_init(text: str) -> Init:
    """Reads the option that selects the first ring. Raises ValueError."""
    mode, _, value = text.partition("=")
    match mode:
        case "consensus" if value.isascii() and value.isdigit() and int(value) <= MAX_VOTERS:
            return Consensus(int(value)) if int(value) else GuessedConsensus()
        case "seed" if value:
            names = {parse_unicast_name(name) for name in value.split(",") if name}
            return Seeded(Genesis(tuple(sorted(names))))
        case "observer" if text == mode:
            return Observer()
        case "coordination" if text == mode:
            return Agreed()
    raise ValueError(
        "expected consensus=<number of peers>, seed=<name>,<name>,..., observer or coordination"
    )


def show_init(init: Init | str) -> str:
    """The text that a user would write for this value."""
    match init:
        case GuessedConsensus():
            return "consensus=0"
        case Consensus(peers):
            return f"consensus={peers}"
        case Seeded(genesis):
            return f"seed={','.join(map(str, genesis.seeds))}"
        case Observer():
            return "observer"
        case Agreed():
            return "coordination"
        case str():
            return f'"{init}"'


@dataclass(frozen=True, kw_only=True)
class Config(StoreOptions, MetricsOptions, RangeOptions):
    """All options of ipam."""

    socket_path: Path = option(
        Path("/run/weave/ipam/api.sock"),
        env="WEAVE_IPAM_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/ipam"),
        env="WEAVE_IPAM_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        "127.0.0.1:6787",
        env="WEAVE_IPAM_HTTP_ADDR",
        parse=parse_listener,
        help="host:port of health, readiness and metrics; empty: off",
    )
    ipalloc_range: tuple[Prefix, ...] = option(
        (DEFAULT_RANGE,),
        env="IPALLOC_RANGE",
        parse=parse_range,
        help="range of the pods' addresses, in CIDR form; one per address family",
    )
    ipalloc_default_subnet: tuple[Prefix, ...] = option(
        (),
        env="IPALLOC_DEFAULT_SUBNET",
        parse=parse_range,
        chart="ipam.defaultSubnets",
        harmless=True,
        help="subnet for pods that request none; default: the whole range",
    )
    ipalloc_init: Init = option(
        GuessedConsensus(),
        env="IPALLOC_INIT",
        parse=parse_init,
        show=show_init,
        chart="ipam.ranges",
        harmless=True,
        help="how the nodes first divide the range: consensus=<number of peers>, seed=<name>,..., "
        "observer or coordination; default: this peer and the targets of gossip vote",
    )
    quarantine: timedelta = option(
        timedelta(seconds=DEFAULT_QUARANTINE_S),
        help="how long a released address stays unused before another pod can get it",
    )
    hold_file: Path | None = option(
        None, help="while this file exists, addresses can only be claimed; for weave launch --adopt"
    )
    gossip_socket: Path | None = option(
        None,
        parse=parse_socket,
        help="unix socket of the gossip service; default: gossip/api.sock in --run-dir",
    )
    router_socket: Path | None = option(
        None,
        parse=parse_socket,
        help="unix socket of the router service; default: router/api.sock in --run-dir",
    )

    def __post_init__(self) -> None:
        """Raises ValueError if two options contradict each other."""
        universes = _one_per_family("ipalloc-range", self.ipalloc_range)
        if self.asks_gossip(self.ipalloc_range):
            return
        for subnet in _one_per_family(
            "ipalloc-default-subnet", self.ipalloc_default_subnet
        ).values():
            universe = universes.get(subnet.family)
            if universe is None or not universe.contains(subnet):
                shown = ",".join(map(str, self.ipalloc_range))
                raise ValueError(
                    f"option ipalloc-default-subnet: {subnet} is not within the range {shown}"
                )

    @property
    def gossip_path(self) -> Path:
        """The socket of gossip."""
        return self.gossip_socket or self.run_dir / "gossip" / "api.sock"

    @property
    def router_path(self) -> Path:
        """The socket of the router."""
        return self.router_socket or self.run_dir / "router" / "api.sock"

    @property
    def families(self) -> tuple[FamilyOptions, ...]:
        """Range and default subnet of each configured family, IPv4 first."""
        subnets = {subnet.family: subnet for subnet in self.ipalloc_default_subnet}
        return tuple(
            FamilyOptions(universe, subnets.get(universe.family, universe))
            for universe in sorted(self.ipalloc_range)
        )


def _one_per_family(name: str, prefixes: tuple[Prefix, ...]) -> dict[Family, Prefix]:
    if not prefixes and name == "ipalloc-range":
        raise ValueError(f"option {name} is empty: give a range in CIDR form")
    found: dict[Family, Prefix] = {}
    for prefix in prefixes:
        if prefix.family in found:
            raise ValueError(
                f"option {name}: {found[prefix.family]} and {prefix} are both IPv{prefix.family}: "
                "give one per family"
            )
        found[prefix.family] = prefix
    return found
