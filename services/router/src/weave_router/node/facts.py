"""The groups of facts about a node. Other parts report what they find, and each group keeps it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from weave_kubernetes.old_networks import REMAINS, weave_net
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.attach.ports import Port
from weave_router.core.old_network import OldNetwork
from weave_router.core.paths.tunnel_health import Refusals
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.state import LEGACY_CHAIN, Accept, KernelState
from weave_router.core.underlay import Underlay
from weave_router.node.drift import DriftNotes


@dataclass(slots=True)
class OwnPeer:
    """This node as a peer: its name and addresses. The next process of the router needs them while
    gossip and ipam are down."""

    name: PeerName | None = None
    # The addresses that the mesh knows for this node.
    underlay: tuple[Prefix, ...] = ()
    overlay: tuple[Prefix, ...] | None = None
    # The host may connect to pods.
    exposed: bool = True
    # Its connections to the InternalIP of some peer take the tunnel.
    tunnels_nodes: bool = False

    def learn_name(self, name: PeerName, underlay: tuple[Prefix, ...]) -> bool:
        """Takes the name of this peer and its addresses in the mesh. Returns whether they are
        new."""
        is_new = (self.name, self.underlay) != (name, underlay)
        self.name, self.underlay = name, underlay
        return is_new

    def learn_overlay(self, addresses: tuple[Prefix, ...]) -> bool:
        """Takes the node's addresses in the overlay. Returns whether they are new."""
        is_new, self.overlay = addresses != self.overlay, addresses
        return is_new

    def expose(self, *, exposed: bool) -> None:
        """Allows or forbids connections from the host to pods."""
        self.exposed = exposed

    def tunnel_nodes(self, *, is_needed: bool) -> None:
        """Asks the other nodes to take such connections, or no longer does."""
        self.tunnels_nodes = is_needed


@dataclass(slots=True)
class HostFacts:
    """The host around the data plane. `Host` reports these facts."""

    underlay: Underlay = field(default_factory=Underlay)
    # Routes of the host that may send packets of pods elsewhere.
    routes: frozenset[HostRoute] = frozenset()
    # False if the kernel was started without IPv6.
    has_ipv6: bool = True
    # The parts of the ranges that belong to Services.
    services: tuple[Prefix, ...] = ()
    # The TCP ports of the API server.
    api_ports: tuple[int, ...] = ()
    # During a migration: the ranges of the old network, and the devices of its routes.
    old_ranges: tuple[Prefix, ...] = ()
    old_devices: frozenset[str] = frozenset()

    def learn_old_ranges(self, ranges: tuple[Prefix, ...]) -> None:
        """Begins or ends a migration."""
        self.old_ranges, self.old_devices = ranges, frozenset()

    def learn_old_routes(self, found: Iterable[HostRoute]) -> None:
        """Takes all routes of the host, and keeps the devices of those to old pods."""
        self.old_devices = frozenset(
            route.link
            for route in found
            if route.link and not route.link.startswith(REMAINS.pod_links)
            if any(each.contains(route.destination) for each in self.old_ranges)
        )

    def old_network(self, *, is_direct: bool) -> OldNetwork:
        """What the rules need to know of the old network."""
        if not self.old_ranges:
            return OldNetwork()
        uplinks = self.underlay.devices
        tunnels = self.old_devices.difference(REMAINS.bridges, uplinks)
        of_pods = *REMAINS.bridges, *(f"{each}*" for each in REMAINS.pod_links)
        direct = uplinks if is_direct else ()
        return OldNetwork(self.old_ranges, tunnels, direct, of_pods, (weave_net.BRIDGE,))

    def learn_services(self, found: tuple[Prefix, ...]) -> None:
        """Takes the parts of the ranges that belong to Services."""
        self.services = found

    def learn_api_ports(self, found: tuple[int, ...]) -> None:
        """Takes the TCP ports of the API server."""
        self.api_ports = found

    def learn_ipv6(self, *, is_there: bool) -> None:
        """Takes whether the kernel has IPv6."""
        self.has_ipv6 = is_there

    def learn_underlay(self, found: Underlay) -> bool:
        """Takes the devices of the underlay. Returns whether something has changed."""
        has_changed, self.underlay = found != self.underlay, found
        return has_changed

    def learn_routes(self, found: frozenset[HostRoute]) -> None:
        """Takes the routes that may send packets of pods elsewhere."""
        self.routes = found


@dataclass(slots=True)
class DataPath:
    """Whether this node's kernel carries packets of pods. `Reconciler` and `DataPathCheck` report
    these facts."""

    # Devices, rules and routes to all other nodes have been complete at least once since the start.
    stands: bool = False
    # The previous process left routes in the kernel. They stay until ring and peers are known.
    inherits: bool = False
    # False until the first test packets were sent.
    is_checked: bool = True
    # The ports of the router's own two pods (`probe_pods`), while they are attached.
    probe_ports: tuple[Port, ...] = ()
    # Network managers have had the time to take their devices, and the router has looked since.
    is_host_examined: bool = False
    # Differences between kernel and plan that other programs caused.
    drift: DriftNotes = field(default_factory=DriftNotes)
    # Foreign forward chains that dropped a packet of these pods.
    refusing: frozenset[Accept] = frozenset()
    # Those of them that still drop packets, and the chains that drop probes.
    refusals: Refusals = field(default_factory=Refusals)

    def adopt(self, found: KernelState) -> None:
        """Takes over what the previous process left in the kernel."""
        # Chains that drop by policy are found again.
        self.refusing = found.accepts - {blocker.where for blocker in found.blockers}
        if found.is_marking and not found.accepts:
            # A rule of the administrator may need the mark.
            self.refusing |= {LEGACY_CHAIN}
        self.inherits = bool(found.routes)

    def complete(self) -> None:
        """Devices, rules and routes to all other nodes are complete."""
        self.stands = True

    def await_check(self) -> None:
        """New pods wait for the first test packets."""
        self.is_checked = False

    def pass_check(self) -> None:
        """The first test packets were sent."""
        self.is_checked = True

    def pass_examination(self) -> None:
        """The first search for settings of the host has ended."""
        self.is_host_examined = True

    def attach_probes(self, ports: tuple[Port, ...]) -> None:
        """Replaces the ports of the router's own pods."""
        self.probe_ports = ports

    def accept_in(self, chains: frozenset[Accept]) -> None:
        """These chains dropped a packet of a pod, so each gets a rule that accepts such packets."""
        self.refusing |= chains

    def block(self, chains: str) -> bool:
        """These chains drop packets of pods in spite of such a rule. Empty: none does. Returns
        whether that is new."""
        return self._learn(replace(self.refusals, of_pods=chains))

    def bar(self, tested: Collection[PeerName], barred: Mapping[PeerName, str]) -> bool:
        """Takes the result of a test of some peers: which of them are barred, and by which
        chains. Returns whether that is new."""
        kept = {p: chains for p, chains in self.refusals.of_peers.items() if p not in tested}
        return self._learn(replace(self.refusals, of_peers={**kept, **barred}))

    def stop_probes(self, chains: str) -> bool:
        """These chains refuse the probes of all tunnels. Empty: none does. Returns whether that
        is new."""
        return self._learn(replace(self.refusals, of_probes=chains))

    def _learn(self, found: Refusals) -> bool:
        is_new, self.refusals = found != self.refusals, found
        return is_new


@dataclass(slots=True)
class FastPathFacts:
    """What encryption and the store must know of the fast path, which reports these facts."""

    # Its programs may be at the devices. They send packets in the clear.
    is_there: bool = False
    # The settings of connection tracking that were 0 before the fast path needed them.
    loosened: frozenset[str] = frozenset()

    def learn_presence(self, *, is_there: bool) -> None:
        """Takes whether programs may be at the devices."""
        self.is_there = is_there

    def loosen(self, settings: Iterable[str]) -> bool:
        """The router changes these settings from 0 to 1. Returns whether one of them is new."""
        before, self.loosened = self.loosened, self.loosened.union(settings)
        return self.loosened != before

    def restore(self, settings: Iterable[str]) -> None:
        """These settings have their former values again."""
        self.loosened = self.loosened.difference(settings)
