"""The simulated network namespaces of pods, and the events inside them."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from weave_model.attachment import Route
from weave_model.errors import Invalid
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import SandboxFound, lost
from weave_router.core.errors import HostNamespace, InterfaceTaken, NoSuchNamespace
from weave_router.kernel.event_source import Concern
from weave_router.kernel.pod_link import Attached, PodLink

OWN_NAMESPACE = "/proc/self/ns/net"

# The contents of one namespace, by name of the interface.
Interfaces = dict[str, SandboxFound]


@dataclass
class FakeSandboxes:
    """All sandboxes of a host. Tests change them like a container runtime or a pod."""

    by_path: dict[str, Interfaces] = field(default_factory=dict)
    # The sandbox path and interface at the other end of each pod link.
    ends: dict[str, tuple[str, str]] = field(default_factory=dict)
    # The listeners of the router, by path.
    sources: dict[str, FakeEvents] = field(default_factory=dict)
    # All sandboxes that were requested. Python must not reuse their addresses in memory.
    _seen: list[Interfaces] = field(default_factory=list)

    def identify(self, path: str) -> SandboxIdentity | None:
        """The namespace that the path leads to now. None: there is none."""
        sandbox = self.by_path.get(path)
        if sandbox is None:
            return None
        if not any(sandbox is each for each in self._seen):
            self._seen.append(sandbox)
        return SandboxIdentity("boot", 0, id(sandbox), id(sandbox))

    def enter(self, path: str, known: SandboxIdentity | None) -> Interfaces:
        """The contents of the sandbox. Raises NoSuchNamespace if the path leads elsewhere."""
        identity = self.identify(path)
        if identity is None or known not in (None, identity):
            raise NoSuchNamespace(f"network namespace {path} does not exist")
        return self.by_path[path]

    def connect(self, pod: PodLink, path: str) -> Attached:
        """Adds the sandbox end of a link. Raises InterfaceTaken, NoSuchNamespace."""
        sandbox, identity, inside = self.enter(path, None), self.identify(path), pod.sandbox
        assert identity is not None
        if inside.interface in sandbox:
            raise InterfaceTaken(f"the sandbox has an interface {inside.interface} already")
        routes = _installed(pod, sandbox.values())
        is_separate = inside.is_separate or bool(sandbox)
        sandbox[inside.interface] = _inside(pod, routes, is_separate=is_separate)
        self.ends[pod.host.name] = (path, inside.interface)
        by_gateway = tuple(route for route in routes if route.gateway is not None)
        return Attached(by_gateway, identity, is_separate=is_separate)

    def disconnect(self, link: str) -> None:
        """Removes the sandbox end of a link, if there is one."""
        path, interface = self.ends.pop(link, ("", ""))
        self.by_path.get(path, {}).pop(interface, None)

    def inspect(self, path: str, link: str, known: SandboxIdentity | None) -> SandboxFound | None:
        """See `api.Kernel`."""
        try:
            sandbox = self.enter(path, known)
        except NoSuchNamespace:
            return None
        where, interface = self.ends.get(link, ("", ""))
        if where and where != path:
            return SandboxFound(is_elsewhere=True)
        return sandbox.get(interface, SandboxFound())

    def repair(self, pod: PodLink, path: str, known: SandboxIdentity | None) -> None:
        """See `api.Kernel`."""
        sandbox, (_, interface) = self.enter(path, known), self.ends[pod.host.name]
        found = sandbox[interface]
        missing = lost(pod.sandbox, found)
        sandbox[interface] = replace(
            found,
            up=True,
            addresses=found.addresses | set(missing.addresses),
            routes=found.routes | set(missing.routes),
            destinations=found.destinations | {route.destination for route in missing.routes},
            neighbours=found.neighbours | set(missing.neighbours),
            separated=found.separated | set(missing.sources),
        )

    def separate(self, pod: PodLink, path: str, known: SandboxIdentity | None) -> None:
        """See `api.Kernel`."""
        sandbox, (_, interface) = self.enter(path, known), self.ends[pod.host.name]
        separated = frozenset(pod.sandbox.addresses)
        sandbox[interface] = replace(sandbox[interface], separated=separated)

    def listen(self, path: str, known: SandboxIdentity | None) -> FakeEvents:
        """A new source of events of the sandbox."""
        self.enter(path, known)
        self.sources[path] = FakeEvents()
        return self.sources[path]


class FakeEvents:
    """Events that a test triggers. See `api.EventSource`."""

    def __init__(self) -> None:
        self._near, self._far = socket.socketpair()
        self._near.setblocking(False)

    def happen(self) -> None:
        """Triggers an event."""
        self._far.send(b"x")

    def fileno(self) -> int:
        """See `api.EventSource`."""
        return self._near.fileno()

    def read(self) -> Concern:
        """See `api.EventSource`."""
        return Concern.STATE if self._near.recv(4096) else Concern.NOTHING

    def is_in_doubt(self, is_busy: Callable[[str], bool] = lambda _: False) -> bool:  # noqa: ARG002
        """See `api.EventSource`."""
        return False

    def close(self) -> None:
        """See `api.EventSource`."""
        self._near.close()
        self._far.close()


def check_path(path: str) -> None:
    """Refuses what no container runtime gives. Raises HostNamespace, Invalid."""
    if path == OWN_NAMESPACE:
        raise HostNamespace(f"{path} is the node's own network namespace")
    if not path.startswith("/"):
        raise Invalid(f"network namespace {path!r} cannot be used")


def _inside(pod: PodLink, routes: Iterable[Route], *, is_separate: bool) -> SandboxFound:
    inside = pod.sandbox
    return SandboxFound(
        mac=inside.mac,
        mtu=inside.mtu,
        up=True,
        addresses=frozenset(inside.addresses),
        routes=frozenset(routes),
        destinations=frozenset(route.destination for route in routes),
        neighbours=frozenset(inside.neighbours),
        needs_table=is_separate,
        separated=frozenset(inside.addresses if is_separate else ()),
    )


def _installed(pod: PodLink, others: Iterable[SandboxFound]) -> list[Route]:
    """All others are links of this router, too, so their default route works for this one."""
    defaults = {d.family for other in others for d in other.destinations if not d.length}
    return [
        route
        for route in pod.sandbox.routes
        if route.destination.length
        or route.destination.family not in defaults
        or not pod.fallback_routes
    ]
