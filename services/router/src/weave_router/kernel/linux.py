"""The real kernel: rtnetlink, libnftables and /proc/sys, in the network namespace where
the object was created."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from weave_model.prefix import Prefix
from weave_netlink.listener import Listener
from weave_netlink.socket import NETLINK_NETFILTER, NETLINK_ROUTE, NetlinkSocket
from weave_router.core.attach import view
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.core.changes.diff import Operation, UpdateSets
from weave_router.core.errors import KernelRefused
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.wireguard import Found as WireguardFound
from weave_router.core.planner.wireguard import Tunnel
from weave_router.core.rules import guards, packet_trace, ruleset
from weave_router.core.state import KernelState, Link
from weave_router.core.underlay import DeviceAddress, SourceRule, Uplink, Way
from weave_router.kernel import sysctl
from weave_router.kernel.api import Failed, OldWeave
from weave_router.kernel.event_source import EventSource
from weave_router.kernel.firewall import old_rules
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.kernel.firewall.parts import FirewallParts
from weave_router.kernel.host.connections import TrackedConnections
from weave_router.kernel.host.events import (
    ROUTE_GROUPS,
    RouteEvents,
)
from weave_router.kernel.host.own_entries import OwnEntries
from weave_router.kernel.host.ports import own_ports
from weave_router.kernel.host.state_reader import StateReader, is_pod_link
from weave_router.kernel.host.state_writer import StateWriter
from weave_router.kernel.host.watch import Watch
from weave_router.kernel.netlink import listeners
from weave_router.kernel.pod_link import Attached, PodFound, PodLink
from weave_router.kernel.pods import found_pods, namespace
from weave_router.kernel.pods.pod_links import PodLinks
from weave_router.kernel.probes.probe_pods import ProbePods
from weave_router.kernel.probes.traced_connections import TracedConnections

if TYPE_CHECKING:
    from weave_router.kernel.host.wireguard_kinds import WireguardKinds


class LinuxKernel:
    """See `api.Kernel`. Work on pods has its own sockets."""

    def __init__(
        self,
        proc_sys: Path = sysctl.PROC_SYS,
        sleeve_socket: Path | None = None,
    ) -> None:
        """`sleeve_socket`: where a process can ask for the devices of a missing WireGuard module.
        Raises OSError without CAP_NET_ADMIN or libnftables."""
        self._socket = NetlinkSocket()
        self._firewall = firewall = FirewallParts()
        self._proc_sys = proc_sys
        self._reader = StateReader(self._socket, firewall.foreign, firewall.table)
        self._writer = StateWriter(self._socket, firewall.foreign, firewall.table, proc_sys)
        self._own_entries = OwnEntries()
        self._pod_links = PodLinks(proc_sys)
        self.tracking = TrackedConnections(self._own_addresses)
        # For features with tables of their own. Each further context of libnftables costs memory.
        self.nft = firewall.nft
        self._observers: list[Callable[[], None]] = []
        self._sleeve_socket = sleeve_socket
        self._wireguard_kinds: WireguardKinds | None = None
        self._lock = threading.Lock()

    def close(self) -> None:
        """See `api.Kernel`."""
        self._socket.close()
        self._pod_links.close()
        self._firewall.close()
        self.tracking.close()
        if self._wireguard_kinds is not None:
            self._wireguard_kinds.close()

    def _wireguard(self) -> WireguardKinds:
        """A node that does not encrypt needs no memory for this code."""
        if self._wireguard_kinds is None:
            from weave_router.kernel.host.wireguard_kinds import WireguardKinds

            self._wireguard_kinds = WireguardKinds(self._socket, self._sleeve_socket)
        return self._wireguard_kinds

    def found(self, sysctls: Iterable[str]) -> KernelState:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.found(sysctls)

    def apply(self, operations: Sequence[Operation]) -> list[Failed]:
        """See `api.Kernel`."""
        with self._lock:
            if operations:
                self._own_entries.expect(operations)
            failed = self._writer.apply(operations, self._reader.indexes)
        if operations:
            self.changed()
        return failed

    def arrange_gateway(self, links: Collection[str]) -> None:
        """See `api.Kernel`."""
        self._firewall.gateway.arrange(links, self._pod_links.has_link)

    def apply_to_pod(self, operations: Sequence[Operation]) -> list[Failed]:
        """See `api.Kernel`."""
        failed: list[Failed] = []
        for operation in operations:
            if isinstance(operation, UpdateSets):
                try:
                    self._firewall.bindings.update(operation.removed, operation.added)
                except OSError as error:
                    failed.append(Failed(operation, str(error)))
            else:
                failed += self._pod_links.execute([operation])
        self.changed()
        return failed

    def has_link(self, link: str) -> bool:
        """See `api.Kernel`."""
        return self._pod_links.has_link(link)

    def attach(
        self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None
    ) -> Attached:
        """See `api.Kernel`."""
        attached = self._pod_links.attach(pod, netns_path, known)
        self._firewall.gateway.add(pod.host.name)
        return attached

    def detach(self, link: str) -> bool:
        """See `api.Kernel`."""
        self._reader.indexes.pop(link, None)
        self._firewall.gateway.remove(link)
        detached = self._pod_links.detach(link)
        self.changed()
        return detached

    def is_hidden(self) -> bool:
        """See `api.Kernel`."""
        try:
            return self._firewall.table.has_comment(guards.NOT_EXPOSED)
        except NftablesError as error:
            raise KernelRefused(f"cannot read the rules: {error}") from error

    def dropped(self) -> Mapping[str, int]:
        """See `api.Kernel`."""
        try:
            return self._firewall.table.dropped()
        except NftablesError as error:
            raise KernelRefused(f"cannot read counters: {error}") from error

    def noted(self, name: str) -> Mapping[bytes, tuple[int, int]]:
        """See `api.Kernel`."""
        try:
            return self._firewall.nft.elements(ruleset.TABLE, name)
        except NftablesError as error:
            raise KernelRefused(f"cannot read the set {name}: {error}") from error

    def hold_back(self, addresses: Collection[Prefix], stem: str) -> None:
        """See `api.Kernel`."""
        try:
            self._firewall.table.hold_back(addresses, stem)
        except NftablesError as error:
            raise KernelRefused(f"cannot hold back {len(addresses)} pods: {error}") from error

    def fill(self, keys: Mapping[str, set[bytes]]) -> None:
        """See `api.Kernel`."""
        try:
            self._firewall.nft.fill(ruleset.TABLE, keys)
        except NftablesError as error:
            raise KernelRefused(f"cannot write the sets {', '.join(keys)}: {error}") from error

    def listeners(self) -> list[view.Listener]:
        """See `api.Kernel`."""
        try:
            return listeners.of_this_namespace()
        except OSError as error:
            raise KernelRefused(f"cannot list the sockets of the host: {error}") from error

    def inspect(
        self, netns_path: str, link: str, known: SandboxIdentity | None = None
    ) -> SandboxFound | None:
        """See `api.Kernel`."""
        return self._pod_links.inspect(netns_path, link, known)

    def repair(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`."""
        self._pod_links.repair(pod, netns_path, known)

    def separate(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`."""
        self._pod_links.separate(pod, netns_path, known)

    def tidy(self, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`."""
        self._pod_links.tidy(netns_path, known)

    def old_weave(self) -> OldWeave:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.old_weave()

    def remove_old_rules(self) -> list[str]:
        """See `api.Kernel`."""
        with self._lock:
            try:
                return old_rules.remove(self._firewall.socket)
            except OSError as error:
                raise KernelRefused(f"cannot remove rules of Weave Net: {error}") from error

    def events(
        self, expected: Callable[[str], Link | None], ranges: Callable[[], Iterable[Prefix]]
    ) -> list[EventSource]:
        """See `api.Kernel`."""
        ours = own_ports(NETLINK_ROUTE)
        judges = RouteEvents(
            ours, lambda: self._reader.indexes, expected, ranges, self._own_entries
        )
        return [Watch(Listener(NETLINK_ROUTE, ROUTE_GROUPS), judges.judge, judges.is_in_doubt)]

    def nftables_ports(self) -> frozenset[int]:
        """See `api.Kernel`."""
        return own_ports(NETLINK_NETFILTER)

    def watched_chains(self) -> Container[tuple[str, str]]:
        """See `api.Kernel`."""
        return self._firewall.foreign.watched

    def when_changed(self, observer: Callable[[], None]) -> None:
        """See `api.Kernel`."""
        self._observers.append(observer)

    def changed(self) -> None:
        """See `api.Kernel`."""
        for observer in self._observers:
            observer()

    def sandbox_events(self, netns_path: str, known: SandboxIdentity | None = None) -> EventSource:
        """See `api.Kernel`."""
        return self._pod_links.events(netns_path, known)

    def identify(self, netns_path: str) -> SandboxIdentity | None:
        """See `api.Kernel`."""
        return self._pod_links.identify(netns_path)

    def sandbox_inode(self, netns_path: str) -> tuple[int, int] | None:
        """See `api.Kernel`."""
        try:
            return namespace.identity(netns_path)
        except OSError:
            return None

    def pods(self) -> list[PodFound]:
        """See `api.Kernel`."""
        with self._lock:
            found = [f for f in self._reader.links() if is_pod_link(f)]
            paths = found_pods.sandbox_paths(self._socket)
        return [found_pods.find_pod(each, paths, self._pod_links) for each in found]

    def uplinks(self, wanted: Iterable[Prefix]) -> list[Uplink]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.uplinks(wanted)

    def ways(self, destinations: Collection[Prefix]) -> frozenset[Way]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.ways(destinations)

    def source_rules(self) -> list[SourceRule]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.source_rules()

    def device_addresses(self) -> list[DeviceAddress]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.device_addresses()

    def wired_bridges(self) -> frozenset[str]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.wired_bridges()

    def has_ipv6(self) -> bool:
        """See `api.Kernel`."""
        return (sysctl.PROC_SYS / "net/ipv6/conf").is_dir()

    def has_wireguard(self) -> bool:
        """See `api.Kernel`."""
        with self._lock:
            kinds = self._wireguard()
        return kinds.is_possible()

    def arrange_wireguard(
        self, name: str, tunnels: Collection[Tunnel] | None, now: float
    ) -> WireguardFound:
        """See `api.Kernel`."""
        with self._lock:
            return self._wireguard().arrange(name, tunnels, now)

    def foreign_routes(self) -> list[HostRoute]:
        """See `api.Kernel`."""
        with self._lock:
            return self._reader.foreign_routes()

    def probe_pods(self) -> ProbePods:
        """The operations of the router's own two pods."""
        return ProbePods(self._pod_links, self._firewall.nft, self._proc_sys)

    def connections(self) -> TracedConnections:
        """Connections whose packets the kernel traces."""
        return TracedConnections(self._firewall.nft, self._proc_sys)

    def reset(self) -> list[str]:
        """See `api.Kernel`."""
        with self._lock:
            self._firewall.gateway.remove_table()
            # A router that has stopped during a trace has left it.
            self._firewall.nft.remove(f"inet {packet_trace.TABLE}")
            return self._writer.remove(self._reader.found(()), self._reader.indexes)

    def _own_addresses(self) -> Collection[Prefix]:
        with self._lock:
            return self._reader.addresses()
