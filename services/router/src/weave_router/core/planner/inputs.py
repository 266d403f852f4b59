"""The inputs of the plan: peers and paths to them, options, ring, ports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core.attach.ports import Port
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import NO_OFFER, Mode, Offer
from weave_router.core.old_network import OldNetwork
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.rules.options import FeatureRules
from weave_router.core.settings import Settings
from weave_router.core.state import Accept, Element, Route, Rule, Sysctl


@dataclass(frozen=True, slots=True)
class Peer:
    """Another node with the ends of its tunnel, preferred address first."""

    name: PeerName
    underlay: tuple[Prefix, ...]
    # The far end of the mesh link, and its ExternalIPs. Empty if the link uses its own address.
    link: tuple[Prefix, ...] = ()
    external: tuple[Prefix, ...] = ()
    # Those of `underlay` that its Node has, too.
    internal: tuple[Prefix, ...] = ()

    @property
    def is_behind_nat(self) -> bool:
        """Whether its mesh link uses its ExternalIP."""
        return any(address in self.external for address in self.link)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """What the router of another node publishes. `mtu` is that of its overlay, 0: unknown."""

    overlay: tuple[Prefix, ...]
    mtu: int
    # Other nodes may reach it without a tunnel.
    is_direct: bool = False
    has_ipv6: bool = True
    offer: Offer = NO_OFFER
    # Packets to some peer are not encrypted, although it is not trusted.
    sends_clear: bool = True
    choice: Choice | None = None
    # See `rules.unmasqueraded`.
    aliases: tuple[Prefix, ...] = ()
    # See `rules.short_ttl`.
    checks_ttl: bool = False
    # See the feature `node_addresses`.
    tunnels_nodes: bool = False


@dataclass(frozen=True, slots=True)
class Options:
    """The settings of this node, and what is in effect on it."""

    name: PeerName
    # The node's underlay addresses, preferred first.
    underlay: tuple[Prefix, ...]
    # MTU of pods, of the bridge and, unless `tunnel_mtus` has a smaller one, of tunnels.
    mtu: int
    universes: tuple[Prefix, ...]
    settings: Settings = field(default_factory=Settings)
    tunnel_mtus: Mapping[Family, int] = field(default_factory=dict)
    exposed: bool = True
    old: OldNetwork = field(default_factory=OldNetwork)
    # Devices that connect the node to other hosts.
    uplinks: tuple[str, ...] = ()
    # See `Underlay.lan_devices`.
    lan_devices: frozenset[str] = frozenset()
    # Each uplink has its own underlay address, which IPv4 tunnel packets get as their source.
    routes_choose_source: bool = False
    # False if the kernel was started without IPv6.
    has_ipv6: bool = True
    encryption: Mode = Mode.OFF
    # The WireGuard devices that the node has, or is to have. The second one has the next keys.
    wireguards: tuple[str, ...] = ()
    # A process does the work of the kernel's WireGuard (services/sleeve).
    encrypts_by_process: bool = False
    # The host is no node of Kubernetes.
    is_plain_host: bool = False
    # A policy protects a pod of this node, or has done so since the router started.
    has_policies: bool = False


@dataclass(frozen=True, slots=True)
class Share:
    """What one feature adds to the plan."""

    firewall: FeatureRules | None = None
    # The elements of its sets.
    sets: Mapping[str, frozenset[Element]] = field(default_factory=dict)
    routes: frozenset[Route] = frozenset()
    rules: frozenset[Rule] = frozenset()
    sysctls: frozenset[Sysctl] = frozenset()
    # Routes on the bridge that take what no route to a pod takes. They move with those routes.
    rest_routes: frozenset[Route] = field(default=frozenset(), kw_only=True)


@dataclass(frozen=True, slots=True)
class Inputs:
    """Everything that the plan depends on. None: still unknown, so the found state stays."""

    options: Options
    overlay: tuple[Prefix, ...] | None = None
    rings: Mapping[Family, RingView] | None = None
    paths: Mapping[PeerName, PeerPath] | None = None
    ports: tuple[Port, ...] = ()
    # Foreign forward chains that dropped a packet of the router's own pods.
    refusing: frozenset[Accept] = frozenset()
    # Routes of the host that may send packets of pods elsewhere, and the families in which they do.
    host_routes: frozenset[HostRoute] = frozenset()
    separated: frozenset[Family] = frozenset()
    # The parts of the ranges that belong to Services.
    services: tuple[Prefix, ...] = ()
    # Those of all endpoints.
    aliases: frozenset[Prefix] | None = None
    # WireGuard does not have its peers yet. So the tunnels stay as found, and trust can only end.
    keeps_tunnels: bool = False
    shares: tuple[Share, ...] = ()
    # All peers have the rules of `short_ttl`.
    peers_check_ttl: bool | None = True
    # The peers that some node does not reach. Their packets may come here to be relayed.
    cut_off: frozenset[PeerName] = frozenset()

    @property
    def feature_sets(self) -> dict[str, frozenset[Element]]:
        """The elements of the sets of all features."""
        return {name: found for share in self.shares for name, found in share.sets.items()}

    @property
    def settled_paths(self) -> Mapping[PeerName, PeerPath] | None:
        """The paths, if the tunnels may follow them."""
        return None if self.keeps_tunnels else self.paths
