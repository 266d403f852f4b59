"""Creates, inspects and removes links to sandboxes.

The sandbox end is created inside the sandbox (IFLA_NET_NS_FD) under its final name, so it never
appears on the host. A thread that enters the sandbox configures it in one batch.
"""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from socket import if_nametoindex

from weave_model.errors import Invalid
from weave_netlink.listener import Listener
from weave_netlink.socket import NETLINK_ROUTE, NetlinkError, NetlinkSocket
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import Sandbox, SandboxFound
from weave_router.core.changes.diff import Operation
from weave_router.core.errors import HostNamespace, InterfaceTaken, KernelRefused, NoSuchNamespace
from weave_router.kernel import sysctl
from weave_router.kernel.api import Failed
from weave_router.kernel.event_source import Concern
from weave_router.kernel.host import encode
from weave_router.kernel.host.events import SANDBOX_GROUPS
from weave_router.kernel.host.watch import Watch
from weave_router.kernel.netlink import links, neighbours
from weave_router.kernel.netlink.links import FoundLink, VethPeer
from weave_router.kernel.pod_link import Attached, PodLink
from weave_router.kernel.pods import namespace, own_table, sandboxes
from weave_router.kernel.pods.entry import for_pod, open_sandbox
from weave_router.kernel.pods.reaper import Reaper

# One buffer per pod. A sandbox rarely changes, and the next comparison finds what was lost.
_SANDBOX_BUFFER_BYTES = 32768


class PodLinks:
    """Creates and removes pod links. Safe for several threads at once."""

    def __init__(self, proc_sys: Path = sysctl.PROC_SYS) -> None:
        self._proc_sys = proc_sys
        self._socket = NetlinkSocket()
        self._lock = threading.Lock()
        self._reaper = Reaper()
        self._own = namespace.identity(namespace.OWN_NAMESPACE)

    def close(self) -> None:
        """Waits for the removals in progress and closes the sockets."""
        self._reaper.close()
        self._socket.close()

    def attach(
        self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None
    ) -> Attached:
        """See Kernel.attach."""
        with (
            for_pod(f"cannot attach {pod.host.alias}"),
            open_sandbox(netns_path, known) as sandbox,
        ):
            if sandbox.identity == self._own:
                raise HostNamespace(f"{netns_path} is the node's own network namespace")
            self._create(pod, sandbox.fd)
            try:
                self._finish_host_end(pod)
                cookie, (installed, is_separate) = namespace.visit(
                    sandbox,
                    lambda: (
                        namespace.own_cookie(),
                        sandboxes.configure(pod, self._proc_sys),
                    ),
                )
                identity = namespace.identity_of(sandbox, cookie)
                return Attached(installed, identity, is_separate=is_separate)
            except BaseException:
                self.detach(pod.host.name)
                raise

    def detach(self, link: str) -> bool:
        """See Kernel.detach."""
        try:
            return self._reaper.remove(link, self._socket, self._lock)
        except NetlinkError as error:
            raise KernelRefused(f"cannot remove {link}: {error}") from error

    def has_link(self, link: str) -> bool:
        """See Kernel.has_link."""
        return self._host_end(link) is not None

    def execute(self, operations: Iterable[Operation]) -> list[Failed]:
        """Carries out netlink operations on pods' routes. Raises OSError if
        the socket itself fails."""
        failed: list[Failed] = []
        for operation in operations:
            with self._lock:
                try:
                    self._socket.execute_all(encode.requests(operation, self._index))
                except NetlinkError as error:
                    failed.append(Failed(operation, str(error)))
        return failed

    def inspect(
        self, netns_path: str, link: str, known: SandboxIdentity | None = None
    ) -> SandboxFound | None:
        """See Kernel.inspect."""
        try:
            with (
                for_pod(f"cannot inspect the sandbox behind {link}"),
                open_sandbox(netns_path, known) as sandbox,
            ):
                host = self._host_end(link)
                if host is None:
                    return SandboxFound()
                return namespace.run_inside(sandbox, lambda: sandboxes.inspect(host))
        except NoSuchNamespace, Invalid:
            return None

    def repair(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See Kernel.repair."""
        self._change(pod, netns_path, known, sandboxes.repair)

    def separate(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See Kernel.separate."""
        self._change(pod, netns_path, known, sandboxes.separate)

    def _change(
        self,
        pod: PodLink,
        netns_path: str,
        known: SandboxIdentity | None,
        work: Callable[[FoundLink, Sandbox], None],
    ) -> None:
        with (
            for_pod(f"cannot repair {pod.host.alias}"),
            open_sandbox(netns_path, known) as sandbox,
        ):
            host = self._host_end(pod.host.name)
            if host is None:
                raise KernelRefused(f"cannot repair {pod.host.alias}: {pod.host.name} is gone")
            namespace.run_inside(sandbox, lambda: work(host, pod.sandbox))

    def identify(self, netns_path: str) -> SandboxIdentity | None:
        """See Kernel.identify."""
        try:
            with for_pod(f"cannot identify {netns_path}"), open_sandbox(netns_path) as sandbox:
                return namespace.identify(sandbox)
        except NoSuchNamespace, Invalid:
            return None

    def tidy(self, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """See Kernel.tidy."""
        with for_pod(f"cannot clean up {netns_path}"), open_sandbox(netns_path, known) as sandbox:
            namespace.run_inside(sandbox, own_table.tidy)

    def events(self, netns_path: str, known: SandboxIdentity | None = None) -> Watch:
        """See Kernel.sandbox_events."""
        with for_pod(f"cannot watch {netns_path}"), open_sandbox(netns_path, known) as sandbox:
            listener = namespace.run_inside(
                sandbox, lambda: Listener(NETLINK_ROUTE, SANDBOX_GROUPS, _SANDBOX_BUFFER_BYTES)
            )
        return Watch(listener, lambda messages: Concern.STATE if messages else Concern.NOTHING)

    def _create(self, pod: PodLink, namespace_fd: int) -> None:
        inside = pod.sandbox
        peer = VethPeer(inside.interface, inside.mac, inside.mtu, namespace_fd)
        request = links.create(pod.host, peer)
        with self._lock:
            failures = self._socket.execute([request])
            if failures and failures[0].error.errno == errno.EEXIST:
                # A crash or an ended sandbox may have left a host end under this name. The kernel
                # removes the latter at any moment, so its absence now proves nothing.
                self._socket.execute([links.remove(pod.host.name)])
                failures = self._socket.execute([request])
        if not failures:
            return
        error = failures[0].error
        if error.errno == errno.EEXIST:
            raise InterfaceTaken(
                f"the sandbox of {pod.host.alias} has an interface {inside.interface} already, "
                "which weave-net did not create"
            )
        raise KernelRefused(f"cannot create {pod.host.alias}: {error}")

    def _host_end(self, name: str) -> FoundLink | None:
        with self._lock:
            try:
                return links.decode(self._socket.get(links.get(name)))
            except NetlinkError:
                return None

    def _index(self, name: str) -> int:
        return links.decode(self._socket.get(links.get(name))).index

    def _finish_host_end(self, pod: PodLink) -> None:
        with self._lock:
            self._socket.execute_all(links.change(pod.host))
            # To read the whole link would take longer.
            index = if_nametoindex(pod.host.name)
            self._socket.execute_all(
                [neighbours.set_neighbour(entry, index) for entry in pod.neighbours]
            )
