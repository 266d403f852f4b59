"""VXLAN passes the spare port between peers, and no other sender gets into the tunnel there."""

from __future__ import annotations

import array
import contextlib
import fcntl
import socket
import struct
from collections.abc import Iterator
from multiprocessing.connection import wait

import pytest

from tests.debian_kernel.underlay import firewall
from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, cluster
from tests.kernel.forgeries import arrives_by_tunnel, other_container
from tests.kernel.namespaces import Netns
from weave_router.core.encryption import Mode
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.rules.closed_ports import ALL_PORTS, SPARE_PORT
from weave_router.kernel.probes.trial_socket import TrialSocket
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

# linux/sockios.h and linux/ethtool.h.
_SIOCETHTOOL, _SET_RX_CHECKSUM, _SET_TX_CHECKSUM = 0x8946, 0x15, 0x17


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with cluster(2) as made:
        yield made


@pytest.fixture
def nodes(shared: Cluster) -> Iterator[list[Node]]:
    """Two nodes that send to each other's spare port."""
    move(shared)
    yield shared.nodes
    shared.reconcile()


def move(whole: Cluster, *, to_spare: bool = True) -> None:
    for node, other in zip(whole.nodes, reversed(whole.nodes), strict=True):
        node.inputs = with_path(node.inputs, other.name, on_fallback_port=to_spare)
        node.reconcile()


def compute_checksums() -> None:
    """A veth device leaves them out, so a wrong one after the change of the port would pass."""
    with socket.socket(type=socket.SOCK_DGRAM) as any_socket:
        for command in (_SET_RX_CHECKSUM, _SET_TX_CHECKSUM):
            off = array.array("I", [command, 0])
            request = struct.pack("16sP16x", b"eth0", off.buffer_info()[0])
            fcntl.ioctl(any_socket, _SIOCETHTOOL, request)


def enters(node: Node, sender: Netns, source: str, address: str = "") -> bool:
    return arrives_by_tunnel(node, sender, source, address=address, port=SPARE_PORT)


def ask(sender: Node, peer: Node, port: int) -> list[Datagram]:
    """What the router of the peer reads when the sender tries a port."""
    with contextlib.ExitStack() as stack:
        near, far = (
            stack.enter_context(
                contextlib.closing(node.netns.call(lambda: TrialSocket(has_ipv6=True)))
            )
            for node in (sender, peer)
        )
        question = Datagram(peer.peer.underlay[0], port, b"8 bytes!")
        sender.netns.call(lambda: near.send(question, sender.peer.underlay[0]))
        wait([far], 0.5)
        return list(far.received())


@pytest.mark.parametrize("underlay6", [False, True])
def test_pods_talk_over_the_spare_port_without_tracking_and_come_back(*, underlay6: bool) -> None:
    with cluster(2, pods=1, underlay6=underlay6) as whole:
        a, b = whole.nodes
        for node in whole.nodes:
            node.netns.call(compute_checksums)
        with firewall(whole.switch):
            assert not a.pods[0].ping(b.pods[0].ip, count=1)

            move(whole)

            assert packets.can_talk_tcp(a.pods[0].netns, b.pods[0].netns, b.pods[0].ip)
            assert a.reconcile() == []
        assert "dport=678" not in a.netns.run("conntrack", "-L", "-p", "udp")
        for port in ALL_PORTS:
            assert ask(a, b, port) == [Datagram(a.peer.underlay[0], port, b"8 bytes!")]
        move(whole, to_spare=False)
        with firewall(whole.switch, f"udp dport {SPARE_PORT}"):
            assert a.pods[0].ping(b.pods[0].ip)


def test_only_a_peer_enters_the_tunnel(shared: Cluster, nodes: list[Node]) -> None:
    a, b = nodes
    assert enters(b, a.netns, a.pods[0].ip)
    assert not enters(b, shared.outsider, a.pods[0].ip)
    assert not enters(b, b.pods[0].netns, a.pods[0].ip)


def test_pods_cannot_enter_at_an_unknown_address_of_a_peer(nodes: list[Node]) -> None:
    a, b = nodes
    b.netns.run("ip", "addr", "replace", "10.99.0.77/24", "dev", "eth0")
    for address in (b.underlay, "10.99.0.77", b.overlay):
        assert not enters(b, a.pods[0].netns, a.pods[1].ip, address)

    b.forget_rule("mesh_in", "drop")
    assert enters(b, a.pods[0].netns, a.pods[1].ip, "10.99.0.77")


def test_other_containers_cannot_enter(nodes: list[Node]) -> None:
    a, b = nodes
    a.forget_rule("guard_fwd", "jump mesh_fwd")
    with other_container(a) as container:
        assert not enters(b, container, a.pods[1].ip)

        a.forget_rule("new_out", "udp dport 6783-6784 drop")
        assert enters(b, container, a.pods[1].ip)


def test_node_that_is_on_neither_takes_nor_sends_vxlan_there(nodes: list[Node]) -> None:
    a, b = nodes
    b.options(encryption=Mode.ON)
    try:
        assert not enters(b, a.netns, a.pods[0].ip)
        with pytest.raises(PermissionError):
            enters(a, b.netns, b.pods[0].ip)
    finally:
        b.options(encryption=Mode.OFF)
