"""What `PeerPaths` is told about this node and the mesh."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core.encryption import NO_OFFER, Mode, Offer
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.tunnel_health import Refusals
from weave_router.core.planner.inputs import Endpoint, Options, Peer
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.trust import covers
from weave_router.core.underlay import Uplink


@dataclass(frozen=True, slots=True)
class Facts:
    """A snapshot. None: not known yet."""

    # None: the node cannot have a plan.
    options: Options | None = None
    underlay: tuple[Prefix, ...] = ()
    overlay: tuple[Prefix, ...] = ()
    uplinks: tuple[Uplink, ...] = ()
    # Why the node must not leave the mode `off`. Empty: it may.
    cannot_encrypt: str = ""
    # Its programs send plaintext, whatever the FDB says.
    has_flow_cache: bool = False
    # The current one comes first. Empty: the mesh has none, so any host could publish a key.
    secrets: tuple[MeshSecret, ...] | None = None
    rings: Mapping[Family, RingView] | None = None
    # The other peers, and those that the mesh reaches.
    peers: tuple[Peer, ...] | None = None
    present: frozenset[PeerName] = frozenset()
    # They have had a mesh link with this node.
    linked: frozenset[PeerName] = frozenset()
    # The Node of this node has an ExternalIP.
    has_external: bool = False
    # Their tunnels are probed as often as in a small cluster.
    watched: frozenset[PeerName] = frozenset()
    # The documents of the routers.
    endpoints: Mapping[PeerName, Endpoint] = field(default_factory=dict)
    reaches: Mapping[PeerName, Reach] = field(default_factory=dict)
    knows_endpoints: bool = False
    refusals: Refusals = field(default_factory=Refusals)

    @property
    def knows_mesh(self) -> bool:
        """Whether gossip has told the peers and their documents."""
        return self.peers is not None and self.knows_endpoints

    def offer(self, peer: PeerName) -> Offer:
        """What a peer publishes about encryption."""
        return self.endpoints[peer].offer if peer in self.endpoints else NO_OFFER

    def sends_clear(self, peer: PeerName) -> bool:
        """Whether a peer may send plaintext to a node that it does not trust."""
        return peer not in self.endpoints or self.endpoints[peer].sends_clear

    def outside(self) -> dict[PeerName, tuple[Prefix, ...]]:
        """Further endpoints of the present peers. Traffic to an ExternalIP may be billed, so these
        count only if a mesh link of this node needs one."""
        peers, ranges = self.peers or (), self.options.universes if self.options else ()
        has_nat = any(peer.is_behind_nat for peer in peers)
        return {
            peer.name: tuple(a for a in dict.fromkeys(found) if not covers(ranges, [a]))
            for peer in peers
            if peer.name in self.present
            and (found := peer.link + (peer.external if has_nat else ()))
        }

    def direct_link(self, peer: Peer) -> str:
        """The device for packets to and from a peer without a tunnel. Empty: not allowed."""
        options, endpoint = self.options, self.endpoints.get(peer.name)
        if not (options and options.settings.direct and options.encryption is Mode.OFF):
            return ""
        address = next((a for a in peer.underlay if a.family is Family.IPV4), None)
        if address is None or endpoint is None or not endpoint.is_direct:
            return ""
        return next((uplink.name for uplink in self.uplinks if uplink.reaches(address)), "")
