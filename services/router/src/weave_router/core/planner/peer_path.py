"""`PeerPath`: how packets reach a peer. `PeerPaths` decides it, and all other parts read it."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Stage
from weave_router.core.planner.underlay_search import Place
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.trust import Trust
from weave_router.core.unencrypted import Reason


class PathKind(enum.Enum):
    """Where the routes to a peer lead."""

    VXLAN = "vxlan"
    DIRECT = "direct"
    RELAY = "relay"
    NONE = "none"


class Transport(enum.Enum):
    """What carries the packets. router.proto describes each value."""

    BLOCKED = "blocked"
    DIRECT = "direct"
    VXLAN = "vxlan"
    WIREGUARD = "wireguard"
    TCP = "tcp"
    RELAY = "relay"


class PathState(enum.Enum):
    """Whether packets pass. Only an answer to a probe makes a path established."""

    ESTABLISHED = "established"
    PENDING = "pending"
    FAILED = "failed"
    # A firewall of this node refuses the probes.
    UNKNOWN = "unknown"


class Cause(enum.Enum):
    """The fault of a path, with its text. router.proto has a code of the same name for each."""

    NO_ADDRESS = "the peer has no underlay address of its own in a family of this node"
    NEEDS_ENCRYPTION = "the peer accepts only encrypted packets"
    MODE_UNKNOWN = "the peer has not published its mode, and may accept only encrypted packets"
    NO_ANSWER_YET = "no answer through the tunnel yet"
    NO_ANSWER = "no answer through the tunnel"
    TOO_NARROW = "the tunnel only carries packets below the smallest MTU of the overlay"
    REFUSED_HERE = "refused here by {chains}"
    PROBES_REFUSED = "probes are refused by {chains}"
    NAT_UNENCRYPTED = "NAT stands between the nodes, and only encrypted traffic passes NAT"
    NAT_WITHOUT_RELAY = "both nodes are behind NAT, and no third node relays their packets"
    NAT_BLOCKED = "no answer through the tunnel, which must pass NAT"


@dataclass(frozen=True, slots=True)
class Path:
    """The route to a peer. `via` is the relay, `link` the underlay device of a direct path."""

    kind: PathKind = PathKind.VXLAN
    via: PeerName | None = None
    link: str = ""
    # MTU of the route. 0: that of the device.
    mtu: int = 0
    # With a direct path: the MTU of the route for packets that still use the tunnel.
    tunnel_mtu: int = 0


class End(NamedTuple):
    """A VXLAN device, and the peer's underlay address in its family."""

    device: str
    address: Prefix
    # False: the address belongs to another peer that claims it, too. Only probes go there.
    is_owned: bool = True


@dataclass(frozen=True, slots=True)
class WireGuard:
    """The WireGuard device that carries the tunnel to a peer."""

    device: str
    # The peer's overlay addresses. They have routes into the device.
    vteps: tuple[Prefix, ...]
    is_sleeve: bool = False
    # sleeve learns the VXLAN headers from a packet of the kernel. Without them, the peer would drop
    # relayed packets and those from outside the pod range.
    has_headers: bool = True
    endpoint: Place | None = field(default=None, compare=False)
    is_tcp: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class Health:
    """What probes and sessions show about a path."""

    state: PathState = PathState.PENDING
    cause: Cause | None = None
    # The chains of this host that are to blame.
    chains: str = ""
    mtu: int = 0
    # It carries less than both ends allow.
    is_narrowed: bool = False
    # Packets are encrypted all the way, or they need not be, or this is why they are not.
    is_encrypted: bool = False
    is_trusted: bool = False
    not_encrypted: Reason | None = None
    # One of the two nodes is behind NAT, or both are, and not behind the same gateway.
    is_across_nat: bool = False
    # Then: the peer is behind it, so the underlay does not lead to its own addresses.
    is_behind_nat: bool = False

    @property
    def error(self) -> str:
        """The fault in words. Empty: there is none."""
        return self.cause.value.format(chains=self.chains) if self.cause else ""


@dataclass(frozen=True, slots=True)
class PeerPath:
    """How packets reach a peer, and which ones it may send. Equal values give equal plans.

    A peer keeps its own tunnel while `route` leads elsewhere, because probes take it.
    """

    underlay: tuple[Prefix, ...]
    # The preferred one comes first.
    ends: tuple[End, ...]
    route: Path = Path()
    stage: Stage = Stage.LISTEN
    # None in an encrypted stage: one of the nodes has no key, so no packets are sent.
    wireguard: WireGuard | None = None
    # Plain VXLAN goes to the fallback port.
    on_fallback_port: bool = False
    # The addresses at which WireGuard is returning from the fallback port.
    reopened: tuple[Prefix, ...] = ()
    # Device and address for the probes of the tunnel.
    probe: tuple[str, Prefix] | None = None
    # This node relays packets of other nodes to the peer, unless it needs a relay itself.
    allows_transit: bool = True
    # None: this node has no trusted subnets, or does not encrypt.
    trust: Trust | None = None
    # The peer may send without a tunnel.
    accepts_direct: bool = False
    # Beside a direct path, the tunnel works, too. None: its probes have not told yet.
    has_tunnel: bool | None = True
    health: Health = field(default=Health(), compare=False)

    @property
    def hop(self) -> End | None:
        """The tunnel for packets of pods."""
        return next((end for end in self.ends if end.is_owned), None)

    @property
    def kind(self) -> PathKind:
        """The kind of its routes."""
        return self.route.kind if self.hop else PathKind.NONE

    @property
    def is_nat_relay(self) -> bool:
        """Whether it takes a relay only because both nodes are behind NAT. That is no fault."""
        return self.kind is PathKind.RELAY and self.health.is_across_nat and not self.health.cause

    @property
    def accepts_plaintext(self) -> bool:
        """Whether plain VXLAN from the peer passes even in mode `on`."""
        return self.trust is not None and self.trust.accepts

    @property
    def transport(self) -> Transport:
        """What carries the packets of pods."""
        if self.route.kind is PathKind.RELAY:
            return Transport.RELAY
        if self.kind is PathKind.DIRECT:
            return Transport.DIRECT
        if self.kind is PathKind.NONE or self.vtep(self.hop) is None:
            return Transport.BLOCKED
        if self.wireguard is None:
            return Transport.VXLAN
        return Transport.TCP if self.wireguard.is_tcp else Transport.WIREGUARD

    @property
    def endpoint(self) -> Place | None:
        """Where the UDP packets of its tunnel go. None: there are none, or they take TCP."""
        if self.stage.is_plain and (hop := self.hop):
            port = SPARE_PORT if self.on_fallback_port else TUNNEL_PORT
            return Place(hop.address.to_bytes(), port)
        place = self.wireguard.endpoint if self.wireguard else None
        return None if place is None or place.is_tcp else place

    def vtep(self, end: End | None) -> Prefix | None:
        """The destination of the FDB entry for one of its tunnels. None: there is no entry."""
        if end is None or self.stage.is_plain:
            return end.address if end else None
        inside = self.wireguard.vteps if self.wireguard else ()
        return next((each for each in inside if each.family is end.address.family), None)

    def device(self, family: Family, paths: Mapping[PeerName, PeerPath]) -> str:
        """The device of the routes to its pods. Empty: there are none. `paths` has its relay."""
        route, hop, inside = self.route, self.hop, self.wireguard
        if route.kind is PathKind.RELAY:
            hop = paths[route.via].hop if route.via and route.via in paths else None
        if hop is None or route.kind is PathKind.NONE:
            return ""
        # IPv6 always uses the VXLAN device. Without a route only IPv4 can be probed, and the
        # reverse path filter of firewalld wants the route on the device where packets arrive.
        if family is Family.IPV6:
            return hop.device
        if route.kind is PathKind.DIRECT:
            return route.link
        # A TUN device takes VXLAN packets one by one, which is slow. So sleeve adds the headers.
        is_own_ipv4 = route.kind is PathKind.VXLAN and hop.address.family is Family.IPV4
        if is_own_ipv4 and inside and inside.is_sleeve and inside.has_headers and self.vtep(hop):
            return inside.device
        return hop.device
