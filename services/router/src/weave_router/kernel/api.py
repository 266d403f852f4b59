"""The operations of the kernel that the router needs. `linux.py` implements them,
`weave_router.testing.kernel` simulates them, and both pass the same tests.

All calls block. They may come from any thread, but only one at a time unless the call says
otherwise.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from weave_model.prefix import Prefix
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.core.attach.view import Listener
from weave_router.core.changes.diff import Operation
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.wireguard import Found as WireguardFound
from weave_router.core.planner.wireguard import Tunnel
from weave_router.core.state import KernelState, Link
from weave_router.core.underlay import DeviceAddress, SourceRule, Uplink, Way
from weave_router.kernel.event_source import EventSource
from weave_router.kernel.pod_link import Attached, PodFound, PodLink
from weave_router.kernel.tracking import Tracking


@dataclass(frozen=True, slots=True)
class Failed:
    """An operation that the kernel refused, with the kernel's reason."""

    operation: Operation
    reason: str
    # The errno, if netlink refused it.
    code: int | None = None


@dataclass(frozen=True, slots=True)
class OldWeave:
    """What Weave Net left on the host: interfaces of its pods, and devices that no pod uses."""

    pods: tuple[str, ...] = ()
    devices: tuple[str, ...] = ()


class Kernel(Protocol):
    """The part of the kernel's network that belongs to the router.

    A stored path may lead to the sandbox of another container now. Calls with `known` accept only
    the known namespace there. None accepts any. All calls that enter a sandbox raise NoEntry if
    that is not possible now.
    """

    @property
    def tracking(self) -> Tracking:
        """The tracked connections."""
        ...

    def found(self, sysctls: Iterable[str]) -> KernelState:
        """All objects of the router, and the current values of the named
        sysctls. Changes nothing."""
        ...

    def apply(self, operations: Sequence[Operation]) -> list[Failed]:
        """Carries out operations in order. Continues after a failure, and returns all failures."""
        ...

    def apply_to_pod(self, operations: Sequence[Operation]) -> list[Failed]:
        """Like `apply`, for routes and bindings of one pod. May run in several
        threads, also next to `apply`."""
        ...

    def attach(
        self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None
    ) -> Attached:
        """Creates a link into a sandbox, with both ends up and configured. Existing routes stay.

        May run in several threads at once. Leaves nothing behind after an error. Raises
        NoSuchNamespace, HostNamespace, Invalid, InterfaceTaken, KernelRefused.
        """
        ...

    def arrange_gateway(self, links: Collection[str]) -> None:
        """Lets the kernel answer neighbour requests for the gateway on these links of pods, as it
        does after `attach`. A refusal is logged."""
        ...

    def has_link(self, link: str) -> bool:
        """Whether there is a device with this name. May run in several threads at once."""
        ...

    def detach(self, link: str) -> bool:
        """Removes a pod's link and everything on it. False: it was already gone. May
        run in several threads."""
        ...

    def is_hidden(self) -> bool:
        """Whether the rules are those of `weave hide`. Raises KernelRefused."""
        ...

    def dropped(self) -> Mapping[str, int]:
        """The number of packets that the rules dropped, by reason. Raises KernelRefused."""
        ...

    def noted(self, name: str) -> Mapping[bytes, tuple[int, int]]:
        """The keys of a set that packets fill, with their packets and bytes, or zeros if it counts
        none. Empty if there is no such set. Raises KernelRefused."""
        ...

    def hold_back(self, addresses: Collection[Prefix], stem: str) -> None:
        """Puts these addresses into the sets of a limit for some seconds. Raises KernelRefused."""
        ...

    def fill(self, keys: Mapping[str, set[bytes]]) -> None:
        """Gives these sets, which the plan leaves out, exactly these keys. Does nothing while the
        table is gone. Raises KernelRefused."""
        ...

    def listeners(self) -> list[Listener]:
        """The sockets of the host that wait for TCP or UDP from anyone. Raises KernelRefused."""
        ...

    def inspect(
        self, netns_path: str, link: str, known: SandboxIdentity | None = None
    ) -> SandboxFound | None:
        """The sandbox end of a link and its surroundings, even if that end has another name now.

        None: there is no such namespace. May run in several threads at once.
        """
        ...

    def repair(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """Restores what the sandbox end of an existing link lost, and replaces nothing.

        May run in several threads at once. Raises NoSuchNamespace, KernelRefused.
        """
        ...

    def separate(self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """Gives the sandbox end of a link its own routing table, and changes nothing else.

        Raises NoSuchNamespace, KernelRefused.
        """
        ...

    def tidy(self, netns_path: str, known: SandboxIdentity | None = None) -> None:
        """Removes what former interfaces left in a sandbox that still has others.

        Raises NoSuchNamespace, KernelRefused.
        """
        ...

    def events(
        self, expected: Callable[[str], Link | None], ranges: Callable[[], Iterable[Prefix]]
    ) -> list[EventSource]:
        """Events about the router's objects and the underlay, without changes by the router itself.

        `expected` returns the desired properties of one of our devices. `ranges` returns the
        address ranges of pods.
        """
        ...

    def nftables_ports(self) -> frozenset[int]:
        """The netlink ports through which this process can change nftables now."""
        ...

    def watched_chains(self) -> Container[tuple[str, str]]:
        """Table and name of the foreign chains whose rules decide the places of ours."""
        ...

    def when_changed(self, observer: Callable[[], None]) -> None:
        """Adds a function that is called after each change. It must not block, and any thread may
        call it."""
        ...

    def changed(self) -> None:
        """Calls those functions, because an event has come."""
        ...

    def sandbox_events(self, netns_path: str, known: SandboxIdentity | None = None) -> EventSource:
        """Events inside a sandbox. Its namespace stays alive until the source is closed.

        Raises NoSuchNamespace.
        """
        ...

    def identify(self, netns_path: str) -> SandboxIdentity | None:
        """The namespace that a path leads to. None: there is none. May run in
        several threads at once."""
        ...

    def sandbox_inode(self, netns_path: str) -> tuple[int, int] | None:
        """Device and inode, at the cost of a stat(). None: the path leads nowhere.

        They identify a namespace only while it is kept alive, for example by `sandbox_events`.
        """
        ...

    def pods(self) -> list[PodFound]:
        """All pod links, with the contents of their sandboxes as far as the kernel shows them."""
        ...

    def uplinks(self, addresses: Iterable[Prefix]) -> list[Uplink]:
        """The devices with these addresses, in the order of the addresses."""
        ...

    def ways(self, destinations: Collection[Prefix]) -> frozenset[Way]:
        """The devices that lead to these hosts. A route with several devices gives all of them."""
        ...

    def source_rules(self) -> list[SourceRule]:
        """The policy rules of the host that choose a table by the source address."""
        ...

    def device_addresses(self) -> list[DeviceAddress]:
        """All addresses of the host, in the order in which the kernel prefers them."""
        ...

    def wired_bridges(self) -> frozenset[str]:
        """The bridges with a network card, a VLAN or a bond among their ports."""
        ...

    def has_ipv6(self) -> bool:
        """Whether the kernel was started with IPv6. It counts even if it is disabled."""
        ...

    def has_wireguard(self) -> bool:
        """Can there be a WireGuard device? May load its module."""
        ...

    def arrange_wireguard(
        self, name: str, tunnels: Collection[Tunnel] | None, now: float
    ) -> WireguardFound:
        """Gives a WireGuard device a key if it has none, and exactly these peers; None: the peers
        that it has. `now` is in Unix seconds. Raises OSError."""
        ...

    def foreign_routes(self) -> list[HostRoute]:
        """Routes of the host, in all tables that packets may use, and policy
        rules that reject packets."""
        ...

    def old_weave(self) -> OldWeave:
        """What is left of Weave Net."""
        ...

    def remove_old_rules(self) -> list[str]:
        """Removes the chains of iptables that Weave Net left in nftables, and returns their names.

        Raises KernelRefused.
        """
        ...

    def reset(self) -> list[str]:
        """Removes all objects of the router, even unknown ones. Returns a text for each failure."""
        ...

    def close(self) -> None:
        """Closes the sockets. Everything in the kernel stays."""
        ...
