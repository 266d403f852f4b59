"""Encryption between the nodes of a cluster without services. It does the work of the routers."""

from __future__ import annotations

import itertools
import time
from dataclasses import replace
from ipaddress import ip_address

from tests.debian_kernel.pings import PATIENCE_S
from tests.kernel.cluster import Cluster, Node
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.mtu import tunnel_mtu
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.core.shared_keys import MeshSecret
from weave_router.testing.paths import with_wireguard

# That of `tests.kernel.stand_ins`.
SECRET = MeshSecret("secret", bytes(32))
_SESSION_S = 60
_POLL_S = 0.05


def set_mode(node: Node, mode: Mode) -> None:
    devices = node.inputs.options.wireguards or (naming.wireguard(0),)
    node.options(wireguards=devices, encryption=mode, mtu=mtu(node))


def mtu(node: Node) -> int:
    return tunnel_mtu(node.peer.underlay[0].family, 1500, leaves_room=True)


def exchange_keys(nodes: Cluster, round_: int = 0) -> None:
    """Does what the documents of the routers do."""
    *_, last = nodes.nodes
    known = tunnels_of(nodes, round_)
    for node in nodes.nodes:
        # The last node opens the sessions, since all others know it then.
        listed = [replace(tunnel, waits=node is not last) for tunnel in known[node.name]]
        arrange(node, listed, naming.wireguard(round_))


def tunnels_of(nodes: Cluster, round_: int = 0) -> dict[PeerName, list[Tunnel]]:
    """What the device of each node has to know of the other nodes."""
    keys = {node.name: arrange(node, device=naming.wireguard(round_)).key for node in nodes.nodes}
    blocks = blocks_by_owner(nodes.nodes[0].inputs.rings or {})
    return {
        node.name: [
            Tunnel(
                keys[n.name],
                n.peer.underlay,
                tuple(blocks[n.name]),
                waits=node.name > n.name,
                secret=SECRET,
            )
            for n in nodes.nodes
            if n is not node
        ]
        for node in nodes.nodes
    }


def rotate_keys(nodes: Cluster) -> None:
    """Changes the keys of all nodes. Each step is over on one node before the next one begins."""
    (old,) = nodes.nodes[0].inputs.options.wireguards
    round_ = (naming.wireguard_round(old) or 0) + 1
    new = naming.wireguard(round_)
    for node in nodes.nodes:
        node.options(wireguards=(old, new))
    exchange_keys(nodes, round_)
    others = len(nodes.nodes) - 1
    deadline = time.monotonic() + _SESSION_S
    for node in nodes.nodes:
        while len(arrange(node, device=new).answered) < others:
            assert time.monotonic() < deadline, "no session with the new keys"
            time.sleep(_POLL_S)
    for node in nodes.nodes:
        node.inputs = with_wireguard(node.inputs, encrypted(node))
        node.reconcile()
    for node, other in itertools.permutations(nodes.nodes, 2):
        drain(node, other, old)
    for node in nodes.nodes:
        node.options(wireguards=(new,))


def drain(node: Node, other: Node, device: str) -> None:
    """Waits until all packets have arrived that a device has sent to the other node. They stay in
    order, so one more that arrives is the proof."""
    address = str(ip_address(other.overlay) + 99)
    other.netns.run("ip", "address", "add", address, "dev", "lo")
    node.netns.run("ip", "route", "add", address, "dev", device, "src", node.overlay)
    assert node.netns.ping(address, count=1, options=["-W", str(PATIENCE_S)])
    node.netns.run("ip", "route", "del", address)
    other.netns.run("ip", "address", "del", f"{address}/32", "dev", "lo")


def arrange(
    node: Node,
    tunnels: list[Tunnel] | None = None,
    device: str = naming.wireguard(0),
    after_s: float = 0,
) -> Found:
    """One look of the router at a device, as if it came so much later."""
    now = time.time() + after_s
    return node.netns.call(lambda: node.kernel.arrange_wireguard(device, tunnels, now))


def encrypt(node: Node, *others: Node) -> None:
    """Sends these only encrypted packets from now on."""
    ends = {other.name: other.inputs.overlay or () for other in others}
    node.inputs = with_wireguard(node.inputs, ends)
    node.reconcile()


def encrypted(node: Node) -> dict[PeerName, tuple[Prefix, ...]]:
    """The VTEPs of the peers that get encrypted packets."""
    paths = (node.inputs.paths or {}).items()
    return {name: path.wireguard.vteps for name, path in paths if path.wireguard}
