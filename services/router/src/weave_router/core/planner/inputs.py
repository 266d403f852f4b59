"""The inputs of the plan: peers and paths to them, options, ring, ports."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core.attach.ports import Port
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import NO_OFFER, Mode, Offer
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.state import Accept


class PathKind(enum.Enum):
    """How a peer is reached."""

    VXLAN = "vxlan"
    DIRECT = "direct"
    RELAY = "relay"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class Path:
    """The path to a peer. `via` is the relay, `link` the underlay device of a direct path."""

    kind: PathKind = PathKind.VXLAN
    via: PeerName | None = None
    link: str = ""
    # MTU of the route. 0: that of the device.
    mtu: int = 0
    # With a direct path: the MTU of the route for packets that still use the tunnel.
    tunnel_mtu: int = 0


@dataclass(frozen=True, slots=True)
class Peer:
    """Another node with the ends of its tunnel, preferred address first."""

    name: PeerName
    underlay: tuple[Prefix, ...]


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
    # It takes VXLAN at the spare port, keeps its pods away from it, and answers trials of ports.
    has_spare_port: bool = False


@dataclass(frozen=True, slots=True)
class Options:
    """The options and the state of this node."""

    name: PeerName
    # The node's underlay addresses, preferred first.
    underlay: tuple[Prefix, ...]
    # MTU of pods, of the bridge and, unless `tunnel_mtus` has a smaller one, of tunnels.
    mtu: int
    universes: tuple[Prefix, ...]
    tunnel_mtus: Mapping[Family, int] = field(default_factory=dict)
    exposed: bool = True
    no_masq_local: bool = True
    # Networks that see the addresses of pods, and whose addresses the pods see.
    unmasqueraded: tuple[Prefix, ...] = ()
    # Devices that connect the node to other hosts.
    uplinks: tuple[str, ...] = ()
    # Each uplink has its own underlay address, which IPv4 tunnel packets get as their source.
    routes_choose_source: bool = False
    # False if the kernel was started without IPv6.
    has_ipv6: bool = True
    # Peers on the same link may be reached without a tunnel.
    direct: bool = False
    encryption: Mode = Mode.OFF
    # Known connections have a fast path.
    fast_path: bool = False
    # The WireGuard devices that the node has, or is to have. The second one has the next keys.
    wireguards: tuple[str, ...] = ()
    # A process does the work of the kernel's WireGuard (services/sleeve).
    encrypts_by_process: bool = False
    # Peers in these subnets may get unencrypted packets.
    trusted_subnets: tuple[Prefix, ...] = ()


@dataclass(frozen=True, slots=True)
class Inputs:
    """Everything that the plan depends on. None: still unknown, so the found state stays."""

    options: Options
    overlay: tuple[Prefix, ...] | None = None
    rings: Mapping[Family, RingView] | None = None
    peers: tuple[Peer, ...] | None = None
    ports: tuple[Port, ...] = ()
    paths: Mapping[PeerName, Path] = field(default_factory=dict)
    # Foreign forward chains that dropped a packet of the router's own pods.
    refusing: frozenset[Accept] = frozenset()
    # The owners of the underlay addresses that several peers claim.
    owners: Mapping[Prefix, PeerName] = field(default_factory=dict)
    # Device and address for the probes of each peer's tunnel.
    probe_ends: Mapping[PeerName, tuple[str, Prefix]] = field(default_factory=dict)
    # Peers that may send without a tunnel. This is not a path, since each peer
    # decides by its own probes.
    direct: frozenset[PeerName] = frozenset()
    # Routes of the host that may send packets of pods elsewhere, and the families in which they do.
    host_routes: frozenset[HostRoute] = frozenset()
    separated: frozenset[Family] = frozenset()
    # The parts of the ranges that belong to Services.
    services: tuple[Prefix, ...] = ()
    # The overlay addresses of all peers that get encrypted packets only.
    encrypted: Mapping[PeerName, tuple[Prefix, ...]] = field(default_factory=dict)
    # Those of them whose packets are encrypted with the next keys.
    moved: frozenset[PeerName] = frozenset()
    # Those whose packets the encrypting process cannot put into VXLAN yet.
    without_headers: frozenset[PeerName] = frozenset()
    # The addresses that may stay trusted while `peers` is None. None: all that were found.
    held_trust: frozenset[Prefix] | None = None
    # Peers whose unencrypted packets pass in mode `on`, and those of them that accept ours, too.
    trusted: frozenset[PeerName] = frozenset()
    trusting: frozenset[PeerName] = frozenset()
    # A peer is `on`. So no relayed packet may leave this node unencrypted.
    has_strict_peer: bool = False
    # `Endpoint.has_spare_port` of the peers whose document is known.
    has_spare_port: Mapping[PeerName, bool] = field(default_factory=dict)
    # Unencrypted packets to these peers take the spare port.
    spare: frozenset[PeerName] = frozenset()
    # The addresses of peers for which WireGuard returns from the spare port.
    reopened: frozenset[Prefix] = frozenset()
