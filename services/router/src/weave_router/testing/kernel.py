"""A simulated kernel for tests without privileges. It passes the same tests as the real one."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

from weave_model.prefix import Prefix
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.core.attach.view import Listener
from weave_router.core.changes.diff import Add, Change, LoadRuleset, Operation, Remove, UpdateSets
from weave_router.core.errors import KernelRefused
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.wireguard import Found as WireguardFound
from weave_router.core.planner.wireguard import Tunnel
from weave_router.core.rules.guards import NOT_EXPOSED
from weave_router.core.state import (
    Accept,
    Address,
    FdbEntry,
    KernelState,
    Link,
    LinkKind,
    Neighbour,
    Route,
    Rule,
    Sysctl,
)
from weave_router.core.underlay import DeviceAddress, SourceRule, Uplink, Way
from weave_router.kernel.api import Failed, OldWeave
from weave_router.kernel.event_source import EventSource
from weave_router.kernel.firewall.elements import update_each
from weave_router.kernel.pod_link import Attached, PodFound, PodLink
from weave_router.testing.firewall import FakeFirewall
from weave_router.testing.host import FakeHost
from weave_router.testing.objects import FakeObjects
from weave_router.testing.sandboxes import FakeSandboxes, check_path
from weave_router.testing.tracking import FakeTracking
from weave_router.testing.wireguard import FakeWireguard

_T = TypeVar("_T")


@dataclass
class FakeKernel:
    """See `api.Kernel`. Tests change its parts like other programs on a host."""

    sandboxes: FakeSandboxes = field(default_factory=FakeSandboxes)
    host: FakeHost = field(default_factory=FakeHost)
    firewall: FakeFirewall = field(default_factory=FakeFirewall)
    tracking: FakeTracking = field(default_factory=FakeTracking)
    wireguard: FakeWireguard = field(default_factory=FakeWireguard)
    event_sources: list[EventSource] = field(default_factory=list)
    # The router's devices, addresses, routes and so on.
    objects: FakeObjects = field(default_factory=FakeObjects)
    # The reason why an operation is refused. Empty: it is accepted.
    refuses: Callable[[Operation], str] = lambda _: ""
    applied: list[Operation] = field(default_factory=list)
    _observers: list[Callable[[], None]] = field(default_factory=list)
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def __post_init__(self) -> None:
        self.tracking.own_addresses = self._own_addresses

    def found(self, sysctls: Iterable[str]) -> KernelState:
        """See `api.Kernel`. As with the real kernel, pods may come and go while it reads."""
        wanted = set(sysctls)
        routes = self._read(Route)
        neighbours = self._read(Neighbour)
        addresses = self._read(Address)
        switches = (item for item in self._read(Sysctl) if item.path in wanted)
        rules = self._read(Rule)
        with self._lock:
            firewall = replace(self.firewall, sets=dict(self.firewall.sets))
        accepts = self._read(Accept)
        links = self._read(Link)
        names = {link.name for link in links} | self.host.links | {""}
        return KernelState(
            links=links,
            addresses=frozenset(item for item in addresses if item.link in names),
            routes=frozenset(route for route in routes if route.link in names),
            in_flux=frozenset(route.key for route in routes if route.link not in names),
            rules=rules,
            neighbours=frozenset(item for item in neighbours if item.link in names),
            fdb=self._read(FdbEntry),
            sysctls=frozenset(switches),
            accepts=accepts,
            blockers=firewall.blockers,
            forward_chains=firewall.forward_chains | firewall.blockers,
            ruleset=firewall.ruleset,
            sets=firewall.sets,
        )

    def apply(self, operations: Sequence[Operation]) -> list[Failed]:
        """See `api.Kernel`."""
        failed = []
        with self._lock:
            for operation in operations:
                self.applied.append(operation)
                if reason := self.refuses(operation):
                    failed.append(Failed(operation, reason))
                elif isinstance(operation, UpdateSets):
                    failed += update_each(operation, self.firewall.update)
                elif reason := self._apply_one(operation):
                    failed.append(Failed(operation, reason))
        return failed

    def apply_to_pod(self, operations: Sequence[Operation]) -> list[Failed]:
        """See `api.Kernel`."""
        return self.apply(operations)

    def attach(
        self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None
    ) -> Attached:
        """See `api.Kernel`."""
        check_path(netns_path)
        with self._lock:
            self.sandboxes.enter(netns_path, known)
            self.detach(pod.host.name)
            if reason := self.refuses(Add(pod.host)):
                raise KernelRefused(reason)
            attached = self.sandboxes.connect(pod, netns_path)
            self.objects.put(pod.host, self.host.links)
            for entry in pod.neighbours:
                self.objects.put(entry, self.host.links)
            return attached

    def arrange_gateway(self, links: Collection[str]) -> None:
        """See `api.Kernel`. This kernel carries no packets, so there is nothing to answer."""

    def has_link(self, link: str) -> bool:
        """See `api.Kernel`."""
        return (Link, link) in self.objects

    def detach(self, link: str) -> bool:
        """See `api.Kernel`."""
        with self._lock:
            if not self.has_link(link):
                return False
            self._drop_link(link)
            return True

    def is_hidden(self) -> bool:
        """See `api.Kernel`."""
        return NOT_EXPOSED in self.firewall.ruleset

    def dropped(self) -> Mapping[str, int]:
        """See `api.Kernel`."""
        return dict(self.firewall.drops)

    def noted(self, name: str) -> Mapping[bytes, tuple[int, int]]:
        """See `api.Kernel`."""
        return dict(self.firewall.noted.get(name, {}))

    def hold_back(self, addresses: Collection[Prefix], stem: str) -> None:
        """See `api.Kernel`."""
        for address in addresses:
            self.firewall.noted.setdefault(f"{stem}{address.family}", {})[address.to_bytes()] = 0, 0

    def fill(self, keys: Mapping[str, set[bytes]]) -> None:
        """See `api.Kernel`."""
        if self.firewall.ruleset:
            self.firewall.noted |= {name: dict.fromkeys(of, (0, 0)) for name, of in keys.items()}

    def listeners(self) -> list[Listener]:
        """See `api.Kernel`."""
        return []

    def inspect(
        self, netns_path: str, link: str, known: SandboxIdentity | None = None
    ) -> SandboxFound | None:
        """See `api.Kernel`."""
        return self.sandboxes.inspect(netns_path, link, known)

    def repair(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`."""
        self.sandboxes.repair(pod, netns_path, known)

    def separate(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`."""
        self.sandboxes.separate(pod, netns_path, known)

    def tidy(self, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See `api.Kernel`. Nothing is left behind here."""
        self.sandboxes.enter(netns_path, known)

    def events(
        self,
        expected: Callable[[str], Link | None],  # noqa: ARG002
        ranges: Callable[[], Iterable[Prefix]],  # noqa: ARG002
    ) -> list[EventSource]:
        """See `api.Kernel`. Only tests cause events here."""
        return list(self.event_sources)

    def nftables_ports(self) -> frozenset[int]:
        """See `api.Kernel`."""
        return frozenset()

    def watched_chains(self) -> Container[tuple[str, str]]:
        """See `api.Kernel`."""
        return ()

    def when_changed(self, observer: Callable[[], None]) -> None:
        """See `api.Kernel`."""
        self._observers.append(observer)

    def changed(self) -> None:
        """See `api.Kernel`."""
        for observer in self._observers:
            observer()

    def sandbox_events(self, netns_path: str, known: SandboxIdentity | None = None) -> EventSource:
        """See `api.Kernel`."""
        return self.sandboxes.listen(netns_path, known)

    def identify(self, netns_path: str) -> SandboxIdentity | None:
        """See `api.Kernel`."""
        return self.sandboxes.identify(netns_path)

    def sandbox_inode(self, netns_path: str) -> tuple[int, int] | None:
        """See `api.Kernel`."""
        identity = self.identify(netns_path)
        return None if identity is None else (identity.device, identity.inode)

    def pods(self) -> list[PodFound]:
        """See `api.Kernel`."""
        found = []
        with self._lock:
            links = self.objects.of(Link)
        for link in links:
            if link.kind is LinkKind.VETH:
                path, interface = self.sandboxes.ends[link.name]
                inside = self.inspect(path, link.name) or SandboxFound()
                found.append(PodFound(link, path, interface, inside, self.identify(path)))
        return found

    def uplinks(self, addresses: Iterable[Prefix]) -> list[Uplink]:
        """See `api.Kernel`."""
        return self.host.uplinks_of(addresses)

    def ways(self, destinations: Collection[Prefix]) -> frozenset[Way]:
        """See `api.Kernel`."""
        return self.host.ways_to(destinations)

    def source_rules(self) -> list[SourceRule]:
        """See `api.Kernel`. The simulated host has none."""
        return []

    def device_addresses(self) -> list[DeviceAddress]:
        """See `api.Kernel`."""
        return [DeviceAddress(each.name, each.address, each.length) for each in self.host.uplinks]

    def wired_bridges(self) -> frozenset[str]:
        """See `api.Kernel`. The simulated host has no bridge of its own."""
        return frozenset()

    def has_ipv6(self) -> bool:
        """See `api.Kernel`."""
        return self.host.has_ipv6

    def has_wireguard(self) -> bool:
        """See `api.Kernel`."""
        return self.wireguard.is_possible

    def arrange_wireguard(
        self,
        name: str,
        tunnels: Collection[Tunnel] | None,
        now: float,  # noqa: ARG002
    ) -> WireguardFound:
        """See `api.Kernel`."""
        if not self.has_link(name):
            raise OSError("No such device")
        return self.wireguard.arrange(name, tunnels)

    def foreign_routes(self) -> list[HostRoute]:
        """See `api.Kernel`."""
        return list(self.host.routes)

    def old_weave(self) -> OldWeave:
        """See `api.Kernel`."""
        return self.host.old_weave

    def remove_old_rules(self) -> list[str]:
        """See `api.Kernel`."""
        return []

    def reset(self) -> list[str]:
        """See `api.Kernel`."""
        with self._lock:
            for link in self.objects.of(Link):
                self._drop_link(link.name)
            for key in [key for key in self.objects if key[0] is not Sysctl]:
                del self.objects[key]
            self.firewall.load("")
        return []

    def close(self) -> None:
        """See `api.Kernel`."""

    def remove_sandbox(self, path: str) -> None:
        """Removes a namespace like a runtime. The links into it disappear, too."""
        with self._lock:
            for link, (where, _) in list(self.sandboxes.ends.items()):
                if where == path:
                    self._drop_link(link)
            del self.sandboxes.by_path[path]

    def _apply_one(self, operation: Add | Change | Remove | LoadRuleset) -> str:
        match operation:
            case LoadRuleset(body):
                self.firewall.load(body)
            case Add(Accept() as rule) if not self.firewall.has_chain(rule):
                return "No such file or directory"
            case Add(what):
                return self.objects.add(what, self.host.links)
            case Change(_, what):
                return self.objects.put(what, self.host.links)
            case Remove(Link(name)):
                self._drop_link(name)
            case Remove(what):
                self.objects.remove(what)
        return ""

    def _drop_link(self, name: str) -> None:
        self.sandboxes.disconnect(name)
        self.objects.remove_link(name)

    def _read(self, kind: type[_T]) -> frozenset[_T]:
        """One part of the kernel's state."""
        with self._lock:
            return frozenset(self.objects.of(kind))

    def _own_addresses(self) -> set[Prefix]:
        own = {item.prefix for item in self._read(Address)}
        return own | {uplink.address for uplink in self.host.uplinks}
