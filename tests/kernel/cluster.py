"""A cluster without services: nodes, an underlay and pods in network namespaces. Each node runs the
router's planner and kernel."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from tests.kernel.cluster_nodes import Node, Pod, relay
from tests.kernel.namespaces import Netns, join, netns
from tests.kernel.rig import ring
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.attach.pod_ports import pod_link
from weave_router.core import naming
from weave_router.core.attach import ports, sandbox
from weave_router.core.attach.attachments import Attachment, Phase, Record
from weave_router.core.mtu import tunnel_mtu
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.planner.peer_path import Path
from weave_router.kernel.linux import LinuxKernel
from weave_router.testing.features import SHARES
from weave_router.testing.paths import with_path, with_peers

# The tests import nodes and pods from here.
__all__ = ["UNIVERSE4", "UNIVERSE6", "Cluster", "Node", "Pod", "cluster", "relay"]

UNIVERSE4 = Prefix.parse("10.32.0.0/12")
UNIVERSE6 = Prefix.parse("fd00:32::/32")


@dataclass
class Cluster:
    """Nodes on one underlay, and one host on it that is not a node."""

    nodes: list[Node]
    switch: Netns
    outsider: Netns

    def reconcile(self) -> None:
        """Repairs all nodes."""
        for node in self.nodes:
            for name in node.inputs.paths or ():
                node.inputs = with_path(node.inputs, name, route=Path(), accepts_direct=False)
            node.drop_foreign()
            node.reconcile()


@contextlib.contextmanager
def cluster(
    size: int,
    *,
    pods: int = 2,
    rp_filter: int = 0,
    bridge_nf: int = 1,
    underlay6: bool = False,
    kernel: Callable[[int], LinuxKernel] = lambda _: LinuxKernel(),
) -> Iterator[Cluster]:
    """Creates a cluster. `size` is a power of two, and node n owns the
    n-th part of the universe. `kernel` opens the kernel of a node, which has this number."""
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(netns("switch"))
        switch.run("ip", "link", "add", "sw", "type", "bridge")
        switch.bring_up("sw")
        switch.run("ip", "addr", "add", "10.99.0.254/24", "dev", "sw")
        switch.set_sysctl("net/ipv4/ip_forward", "1")
        peers = [_peer(n, underlay6=underlay6) for n in range(1, size + 1)]
        names = [peer.name for peer in peers]
        rings = {u.family: ring(u, *names) for u in (UNIVERSE4, UNIVERSE6)}
        made = Cluster([], switch, _host(stack, switch, 200))
        for number, peer in enumerate(peers, 1):
            node = _node(stack, switch, number, peer, peers, rings, kernel)
            # Many tests need an ICMP error. The kernel's default limit per
            # host and second is too low.
            node.netns.set_sysctl("net/ipv4/icmp_ratelimit", "0")
            node.set_filters(rp_filter, bridge_nf)
            for index in range(pods):
                node.pods.append(_pod(stack, node, index))
            made.nodes.append(node)
        yield made


def _peer(number: int, *, underlay6: bool) -> Peer:
    name = PeerName(b"\x02\0\0\0\0" + bytes([number]))
    address = f"fd99::{number}" if underlay6 else f"10.99.0.{number}"
    return Peer(name, (Prefix.parse(address),))


def _host(stack: contextlib.ExitStack, switch: Netns, number: int) -> Netns:
    host = stack.enter_context(netns(f"h{number}"))
    join(host, switch, "eth0", f"p{number}")
    switch.run("ip", "link", "set", f"p{number}", "master", "sw")
    host.run("ip", "addr", "add", f"10.99.0.{number}/24", "dev", "eth0")
    host.run("ip", "addr", "add", f"fd99::{number}/64", "dev", "eth0", "nodad")
    host.run("ip", "route", "add", "default", "via", "10.99.0.254")
    return host


def _node(
    stack: contextlib.ExitStack,
    switch: Netns,
    number: int,
    peer: Peer,
    peers: Sequence[Peer],
    rings: dict[Family, RingView],
    open_kernel: Callable[[int], LinuxKernel],
) -> Node:
    host = _host(stack, switch, number)
    kernel = host.call(lambda: open_kernel(number))
    stack.callback(kernel.close)
    overlay = tuple(
        Prefix.host(family, block.prefix.address + 1)
        for family, view in rings.items()
        for block in view.blocks
        if block.owner == peer.name
    )
    mtu = tunnel_mtu(peer.underlay[0].family, 1500)
    options = Options(peer.name, peer.underlay, mtu, (UNIVERSE4, UNIVERSE6))
    return Node(
        number,
        host,
        peer,
        kernel,
        with_peers(Inputs(options, overlay, rings, shares=SHARES), peers),
    )


def _pod(stack: contextlib.ExitStack, node: Node, index: int) -> Pod:
    space = stack.enter_context(netns(f"n{node.number}p{index}"))
    key = AttachmentKey("weave", ContainerId(f"n{node.number}p{index}"), "eth0")
    assert node.inputs.overlay is not None
    addresses = tuple(Prefix.host(a.family, a.address + 1 + index) for a in node.inputs.overlay)
    attachment = Attachment(key, addresses, netns_path=space.path)
    mtu = node.inputs.options.mtu
    record = Record(attachment, naming.pod_link(key), Phase.PREPARED, mtu)
    link = pod_link(record, sandbox.default_routes(attachment))
    routes = node.netns.call(lambda: node.kernel.attach(link, space.path)).routes
    record = replace(record, phase=Phase.ACTIVE, routes=routes)
    node.inputs = replace(node.inputs, ports=(*node.inputs.ports, ports.port(record)))
    node.reconcile()
    return Pod(space, record)
