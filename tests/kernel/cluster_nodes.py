"""The nodes and pods of a cluster, and what a test can change on them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from tests.kernel.namespaces import Netns
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.attach.attachments import Record
from weave_router.core.changes.diff import Operation, diff
from weave_router.core.planner import plan, sets
from weave_router.core.planner.inputs import Inputs, Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.features.fast_path.kernel.api import Datapath
from weave_router.kernel import sysctl
from weave_router.kernel.linux import LinuxKernel
from weave_router.testing.paths import with_path, with_peers


@dataclass(frozen=True)
class Pod:
    """A pod and its addresses."""

    netns: Netns
    record: Record

    @property
    def ip(self) -> str:
        """IPv4 address."""
        return _text(self.record.attachment.addresses[0])

    @property
    def ip6(self) -> str:
        """IPv6 address."""
        return _text(self.record.attachment.addresses[1])

    @property
    def mac(self) -> bytes:
        """Hardware address."""
        return self.record.attachment.hardware_address

    def ping(self, address: str, *, count: int = 2, options: Sequence[str] = ()) -> bool:
        """Whether all pings are answered."""
        return self.netns.ping(address, count=count, options=options)


@dataclass
class Node:
    """A node. Its number is its position in the ring."""

    number: int
    netns: Netns
    peer: Peer
    kernel: LinuxKernel
    inputs: Inputs
    pods: list[Pod] = field(default_factory=list)
    # Only with `fast_path.with_programs`.
    datapath: Datapath | None = None

    @property
    def name(self) -> PeerName:
        """Peer name."""
        return self.peer.name

    @property
    def underlay(self) -> str:
        """IPv4 underlay address."""
        return f"10.99.0.{self.number}"

    @property
    def overlay(self) -> str:
        """IPv4 overlay address."""
        assert self.inputs.overlay is not None
        return _text(self.inputs.overlay[0])

    @property
    def block(self) -> Prefix:
        """The node's block of the IPv4 universe."""
        assert self.inputs.rings is not None
        blocks = self.inputs.rings[Family.IPV4].blocks
        return next(b.prefix for b in blocks if b.owner == self.name)

    def reconcile(self) -> list[Operation]:
        """One round of the router. Returns its changes, and fails if the kernel refused one."""
        return self.netns.call(self._reconcile)

    def route(self, other: Node, path: Path) -> None:
        """Uses this path to the other node from the next round on."""
        self.inputs = with_path(self.inputs, other.name, route=path)
        self.reconcile()

    def expect_direct(self, *names: PeerName) -> None:
        """Lets these peers send without a tunnel."""
        for name in self.inputs.paths or ():
            self.inputs = with_path(self.inputs, name, accepts_direct=name in names)
        self.reconcile()

    def add_peer(self, address: str) -> None:
        """Adds a peer with this underlay address from the next round on."""
        other = Peer(PeerName(b"\x02\0\0\0\0\x99"), (Prefix.parse(address),))
        added = with_peers(self.inputs, [other]).paths or {}
        self.inputs = replace(self.inputs, paths={**(self.inputs.paths or {}), **added})

    def options(self, **changes: object) -> None:
        """Changes options."""
        options = replace(self.inputs.options, **changes)  # type: ignore[arg-type]
        self.inputs = replace(self.inputs, options=options)
        for name, path in (self.inputs.paths or {}).items():
            if path.wireguard:
                inside = replace(path.wireguard, is_sleeve=options.encrypts_by_process)
                if options.wireguards and inside.device not in options.wireguards:
                    inside = replace(inside, device=options.wireguards[0])
                self.inputs = with_path(self.inputs, name, wireguard=inside)
        self.reconcile()

    def load_rules_only(self) -> Callable[[], int]:
        """Loads only the rules and repairs the state. Returns a function that ends
        forbidden connections."""
        found = self.kernel.found(plan.sysctls(self.inputs))
        assert self.kernel.apply(diff(plan.plan(self.inputs, found), found)) == []
        return lambda: self.netns.call(self._end_outdated)

    def set_filters(self, rp_filter: int, bridge_nf: int) -> None:
        """Sets `rp_filter` and `bridge-nf-call-iptables` for all current devices, as
        an administrator could."""
        self.netns.call(lambda: _set_filters(rp_filter, bridge_nf))
        self.reconcile()

    def forget_rule(self, chain: str, words: str) -> None:
        """Removes the rules of one of our chains that contain these words."""
        listing = self.netns.run("nft", "-a", "list", "chain", "inet", "weave", chain)
        handles = [line.split()[-1] for line in listing.splitlines() if words in line]
        assert handles, f"no rule with {words!r} in {listing}"
        for handle in handles:
            self.netns.run("nft", "delete", "rule", "inet", "weave", chain, "handle", handle)

    @contextlib.contextmanager
    def planted(self, pod: Pod, name: str, group: int) -> Iterator[bytes]:
        """A device that a pod has put on this node. Its other end is `<name>0` in the pod.
        Yields its hardware address."""
        end = ["peer", "name", f"{name}0", "netns", pod.netns.name]
        self.netns.run("ip", "link", "add", name, "group", str(group), "type", "veth", *end)
        self.netns.bring_up(name)
        pod.netns.bring_up(f"{name}0")
        try:
            (link,) = self.netns.ip_json("link", "show", name)
            yield bytes.fromhex(link["address"].replace(":", ""))
        finally:
            # The router removes a planted device that has the name of a tunnel.
            self.netns.run("ip", "link", "del", name, check=False)

    def foreign(self, rules: str) -> None:
        """Loads nftables rules of another program, such as kube-proxy."""
        self.netns.run("nft", rules)

    def drop_foreign(self) -> None:
        """Removes all tables except ours."""
        for line in self.netns.run("nft", "list", "tables").splitlines():
            if not line.endswith(" weave"):
                self.netns.run("nft", "delete", *line.split())

    def _reconcile(self) -> list[Operation]:
        found = self.kernel.found(plan.sysctls(self.inputs))
        operations = diff(plan.plan(self.inputs, found), found)
        assert self.kernel.apply(operations) == []
        self.kernel.arrange_gateway([port.link for port in self.inputs.ports])
        self._end_outdated()
        return operations

    def _end_outdated(self) -> int:
        peers = [
            address
            for peer in (self.peer, *(self.inputs.paths or {}).values())
            for address in peer.underlay
        ]
        forbidden = self.kernel.tracking.remove_forbidden(self.inputs.options.universes, peers)
        return forbidden + self.kernel.tracking.remove_unmasqueraded(sets.masquerade(self.inputs))


def _set_filters(rp_filter: int, bridge_nf: int) -> None:
    conf = "net/ipv4/conf"
    for device in (sysctl.PROC_SYS / conf).iterdir():
        sysctl.write(f"{conf}/{device.name}/rp_filter", str(rp_filter))
    for family in ("ip", "ip6"):
        sysctl.write(f"net/bridge/bridge-nf-call-{family}tables", str(bridge_nf))


def relay(via: Node) -> Path:
    """The path through another node."""
    return Path(PathKind.RELAY, via=via.name)


def _text(prefix: Prefix) -> str:
    return format_address(prefix.family, prefix.address)
