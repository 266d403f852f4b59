"""What this node knows: the facts for the plan, and whether they are sufficient."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import chain

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.attach import ports
from weave_router.core.attach.attachments import Attachments, Phase
from weave_router.core.attach.sandbox import GATEWAY
from weave_router.core.encryption import Mode
from weave_router.core.mtu import MIN_IPV6_MTU, tunnel_mtu
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.core.planner.inputs import Endpoint, Inputs, Options, Peer
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.planner.precedence import outranked, table
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.settings import Settings
from weave_router.core.unencrypted import why_no_tunnels
from weave_router.node.facts import DataPath, FastPathFacts, HostFacts, OwnPeer
from weave_router.node.feature import Feature
from weave_router.node.mesh import Mesh
from weave_router.node.problems import Problems
from weave_router.node.signals import Signals


@dataclass(slots=True)
class Node:
    """Facts about the node. Each is None or empty until it is known. Belongs to the event loop."""

    settings: Settings
    own: OwnPeer = field(default_factory=OwnPeer)
    mesh: Mesh = field(default_factory=Mesh)
    host: HostFacts = field(default_factory=HostFacts)
    # The host is no node of Kubernetes.
    is_plain_host: bool = field(default=False, kw_only=True)
    # Only the driver changes it.
    paths: PeerPaths = field(default_factory=PeerPaths)
    data_path: DataPath = field(default_factory=DataPath)
    fast_path: FastPathFacts = field(default_factory=FastPathFacts)
    attachments: Attachments = field(default_factory=Attachments)
    # Current faults of the data path. `problems` explains how to report one.
    problems: Problems = field(default_factory=Problems)
    # The wiring lists them.
    features: list[Feature] = field(default_factory=list)
    signals: Signals = field(default_factory=Signals)
    # A policy protects a pod of this node, or has done so since the router started.
    has_policies: bool = False
    # True after Reset: the router does nothing any more.
    idle: bool = False
    on_change: Callable[[], None] = lambda: None
    # Like `on_change`, if only peers or rings have changed. The kernel need not be read for that.
    on_peers: Callable[[], None] = lambda: None

    @property
    def others(self) -> tuple[Peer, ...]:
        """All known peers except this node."""
        return self.mesh.without(self.own.name)

    @property
    def universes(self) -> tuple[Prefix, ...]:
        """The address ranges, from the ring if it is known, else from the configuration."""
        if not self.mesh.rings:
            return self.settings.ipalloc_range
        return tuple(view.universe for _, view in sorted(self.mesh.rings.items()))

    @property
    def mtu(self) -> int:
        """MTU of the overlay: that of a tunnel over the preferred underlay family. 0: unknown."""
        if self.settings.mtu:
            return self._usable(self.settings.mtu)
        uplinks = self.host.underlay.uplinks
        return self.tunnel_mtus[uplinks[0].address.family] if uplinks else 0

    @property
    def pod_mtu(self) -> int:
        """MTU of new pods."""
        return self.settings.mtu or self._usable(
            self.host.underlay.pod_mtu(self.mtu, self.families)
        )

    @property
    def tunnel_mtus(self) -> dict[Family, int]:
        """The largest packet that a tunnel over each underlay family carries."""
        families = {uplink.address.family for uplink in self.host.underlay.uplinks}
        return {family: self._usable(self._tunnel_mtu(family)) for family in families}

    def _usable(self, mtu: int) -> int:
        """With a smaller MTU the kernel would remove IPv6 from the devices of running pods."""
        return max(mtu, MIN_IPV6_MTU) if Family.IPV6 in self.families else mtu

    def too_narrow(self) -> str:
        """Why the overlay cannot carry full packets of IPv6. Empty: it can, or it need not."""
        if self.paths.own.mode is not Mode.OFF and (reason := self.cannot_encrypt()):
            return reason
        underlay = self.host.underlay
        mtus = [(self._tunnel_mtu(f), underlay.narrowest(f).link) for f in self.tunnel_mtus]
        smallest, where = min([*mtus, (self.settings.mtu or MIN_IPV6_MTU, "the option --mtu")])
        if smallest == self._usable(smallest):
            return ""
        return (
            f"MTU {smallest} of the overlay is below {MIN_IPV6_MTU}, which IPv6 needs: "
            f"raise that of {where}, or remove the IPv6 range"
        )

    def _tunnel_mtu(self, family: Family) -> int:
        """Room for later encryption is only left if the MTU stays large enough for IPv6."""
        encrypted = self._encrypted_mtu(family)
        settings = self.settings
        reserves = settings.reserve_mtu and not settings.mtu and encrypted >= MIN_IPV6_MTU
        if reserves or self.paths.own.mode is not Mode.OFF:
            return encrypted
        return tunnel_mtu(family, self.host.underlay.narrowest(family).mtu)

    def _encrypted_mtu(self, family: Family) -> int:
        return tunnel_mtu(family, self.host.underlay.narrowest(family).mtu, leaves_room=True)

    def cannot_encrypt(self) -> str:
        """Why encrypted tunnels would carry no packets. Empty: they would."""
        underlay = self.host.underlay
        mtus = ((self._encrypted_mtu(f), underlay.narrowest(f).link) for f in self.tunnel_mtus)
        smallest, link = min(mtus, default=(MIN_IPV6_MTU, ""))
        return why_no_tunnels(self.own.underlay, self.families, smallest, link)

    @property
    def sends_clear(self) -> bool:
        """Does this node send unencrypted packets to a peer that it does not trust?"""
        return self.paths.sends_clear or self.fast_path.is_there

    @property
    def may_be_direct(self) -> bool:
        """May packets to and from peers do without a tunnel? They would be clear."""
        return self.settings.direct and self.paths.own.mode is Mode.OFF

    @property
    def families(self) -> frozenset[Family]:
        """Families of the overlay."""
        return frozenset(universe.family for universe in self.universes)

    @property
    def destinations(self) -> frozenset[Prefix]:
        """The destinations of our routes."""
        blocks = blocks_by_owner(self.mesh.rings or {}).values()
        probes = (port.addresses for port in self.data_path.probe_ports)
        pods = (record.attachment.addresses for record in self.attachments)
        return frozenset(chain(self.universes, *blocks, *probes, *pods))

    @property
    def separated(self) -> frozenset[Family]:
        """The families whose routes need a separate table, because the host's take precedence."""
        return outranked(self.destinations, self.host.routes) if self.host.routes else frozenset()

    @property
    def tables(self) -> dict[Family, int]:
        """The table with the routes of each family."""
        families = self.separated
        return {family: table(family, families) for family in Family}

    def retire(self) -> None:
        """Lets the router do nothing any more."""
        self.idle = True

    def learn_endpoints(self, told: Mapping[PeerName, Endpoint]) -> None:
        """Takes what the other routers publish. If the node encrypts, the key of a known peer
        stays. gossip may have lost its state, and the packets of pods need the key."""
        before = self._aliases, self.mesh.all_check_ttl(self.own.name)
        self.mesh.learn_endpoints(told, keeps_old=bool(self.paths.own.names))
        if (self._aliases, self.mesh.all_check_ttl(self.own.name)) != before:
            self.on_peers()

    def learn_reaches(self, told: Mapping[PeerName, Reach]) -> None:
        """Takes what the other routers publish about their tunnels."""
        before = self.mesh.cut_off
        self.mesh.learn_reaches(told)
        if self.mesh.cut_off != before and self.paths.own.names:
            self.on_peers()

    @property
    def _aliases(self) -> frozenset[Prefix] | None:
        return self.mesh.aliases if self.settings.non_masquerade_cidrs else None

    def gateways(self, addresses: tuple[Prefix, ...]) -> list[Prefix]:
        """The gateway per family, in the order of the addresses."""
        return [GATEWAY[address.family] for address in addresses]

    def lacks(self) -> str:
        """The reason why there can be no plan. Empty: there can be one."""
        return "reset: restart the router to use it again" if self.idle else self.lacks_facts()

    def lacks_facts(self) -> str:
        """Like `lacks`, also after Reset."""
        if self.own.name is None:
            return "waiting for the name of this peer from gossip"
        if not self.own.underlay:
            return "this peer has no underlay address; see gossip's options"
        if not self.mtu:
            addresses = ", ".join(map(str, self.own.underlay))
            return f"no device has an underlay address of this peer ({addresses})"
        if Family.IPV6 in self.families and not self.host.has_ipv6:
            return "the kernel has no IPv6, which the IPv6 range needs: start it with IPv6"
        if self.paths.own.mode is not Mode.OFF:
            # A small MTU only keeps new pods away. Running pods still need their routes.
            return why_no_tunnels(self.own.underlay, self.families, MIN_IPV6_MTU)
        return ""

    def not_ready(self) -> str:
        """The reason why a new pod would have no network. Empty: it would have one."""
        if reason := self.no_attach() or self.problems.stopping():
            return reason
        if not self.paths.is_open and self.paths.own.mode is not Mode.OFF:
            return "waiting for the first encrypted packets from the other nodes"
        return "" if self.data_path.is_checked else "waiting for the first test packets"

    def no_attach(self) -> str:
        """The reason why an attach would fail. Empty: it would succeed."""
        if reason := self.lacks() or self.too_narrow():
            return reason
        if not self.data_path.stands:
            refusals = (each.text for each in self.problems if each.kind == "kernel-refused")
            return self.awaits() or next(refusals, "the data plane is being set up")
        return ""

    def awaits(self) -> str:
        """What is still missing for the routes to all other nodes. Empty: a
        round can set them up."""
        if self.own.overlay is None:
            return "waiting for an overlay address from ipam"
        if self.data_path.inherits:
            return ""
        if self.mesh.peers is None:
            return "waiting for the peers from gossip"
        if not {address.family for address in self.own.overlay} <= (self.mesh.rings or {}).keys():
            return "waiting for the ring from ipam"
        return ""

    def options(self) -> Options:
        """The small part of the plan's inputs. Only valid if `lacks` returns an empty text."""
        assert self.own.name is not None
        return Options(
            name=self.own.name,
            underlay=tuple(u.address for u in self.host.underlay.uplinks) or self.own.underlay,
            mtu=self.mtu,
            universes=self.universes,
            settings=self.settings,
            tunnel_mtus=self.tunnel_mtus,
            exposed=self.own.exposed,
            is_plain_host=self.is_plain_host,
            has_policies=self.has_policies,
            old=self.host.old_network(is_direct=self.may_be_direct),
            uplinks=self.host.underlay.devices,
            lan_devices=self.host.underlay.lan_devices,
            routes_choose_source=self.host.underlay.routes_choose_source,
            has_ipv6=self.host.has_ipv6,
            encryption=self.paths.own.mode,
            wireguards=self.paths.own.names,
            encrypts_by_process=self.paths.own.is_sleeve,
        )

    def endpoint(self) -> Endpoint:
        """What the other nodes are told of this one."""
        return Endpoint(
            self.own.overlay or (),
            self.mtu,
            is_direct=self.may_be_direct,
            has_ipv6=self.host.has_ipv6,
            offer=self.paths.offer(),
            sends_clear=self.sends_clear,
            choice=self.paths.applied.stored.choice,
            checks_ttl=True,
            tunnels_nodes=self.own.tunnels_nodes,
            aliases=self.host.underlay.aliases,
        )

    def peer_paths(self) -> Mapping[PeerName, PeerPath]:
        """The path to each peer, for status and metrics. Empty while the node is not set up."""
        return {} if self.lacks() else self.paths.wanted.paths

    def facts(self) -> Facts:
        """What the paths depend on."""
        mesh, direct = self.mesh, "this node sends packets without a tunnel: turn `direct` off"
        return Facts(
            options=None if self.lacks() else self.options(),
            underlay=self.own.underlay,
            overlay=self.own.overlay or (),
            uplinks=self.host.underlay.uplinks,
            cannot_encrypt=direct if self.settings.direct else self.cannot_encrypt(),
            has_flow_cache=self.fast_path.is_there,
            secrets=mesh.secrets,
            rings=mesh.rings,
            peers=None if mesh.peers is None else self.others,
            present=mesh.present,
            linked=mesh.linked,
            has_external=mesh.has_external,
            watched=mesh.watched,
            endpoints=mesh.endpoints,
            reaches=mesh.reaches,
            knows_endpoints=mesh.knows_endpoints,
            refusals=self.data_path.refusals,
        )

    def inputs(self) -> Inputs:
        """The inputs of the plan, without shares. Only valid if `lacks` returns an empty text."""
        return Inputs(
            options=self.options(),
            overlay=self.own.overlay,
            rings=self.mesh.rings,
            services=self.host.services,
            paths=None if self.mesh.peers is None else self.paths.wanted.paths,
            ports=(
                *self.data_path.probe_ports,
                *(
                    ports.port(record, self.settings.gateway_pods)
                    for record in self.attachments
                    if record.phase is not Phase.PREPARING
                ),
            ),
            aliases=self._aliases,
            peers_check_ttl=self.mesh.all_check_ttl(self.own.name),
            cut_off=self.mesh.cut_off,
            refusing=self.data_path.refusing,
            host_routes=self.host.routes,
            separated=self.separated,
            keeps_tunnels=self.paths.wanted.is_pending,
        )
