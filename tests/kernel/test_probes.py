"""Probes on the network: they take the same path as packets of pods, and only
a peer can answer them."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, cluster, relay
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.paths.prober import Target
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.kernel.probes.echo import EchoSocket
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

_ANSWER_S = 1.0
_POLL_S = 0.005
SMALL = 64
PORT = 4000


@pytest.fixture(scope="module", params=[0, 1, 2], ids=lambda value: f"rp_filter{value}")
def shared(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with cluster(2, pods=1, rp_filter=request.param) as made:
        yield made


@pytest.fixture
def a(shared: Cluster) -> Iterator[Node]:
    yield shared.nodes[0]
    shared.reconcile()


@pytest.fixture
def b(shared: Cluster) -> Node:
    return shared.nodes[1]


@pytest.fixture
def echo(a: Node) -> Iterator[EchoSocket]:
    made = a.netns.call(lambda: EchoSocket(Family.IPV6))
    yield made
    made.close()


@pytest.fixture
def ipv4_echo(a: Node) -> Iterator[EchoSocket]:
    made = a.netns.call(lambda: EchoSocket(Family.IPV4))
    yield made
    made.close()


def answered(
    echo: EchoSocket, a: Node, b: Node, size: int = SMALL, *, by_ipv4: bool = False
) -> bool:
    """Whether a probe is answered."""
    token = time.monotonic_ns()
    target = Target("vxlan-6784", naming.tunnel_link_local(b.name), SMALL, 1450)
    if by_ipv4:
        source = Prefix.parse(a.overlay)
        target = Target("vxlan-6784", Prefix.parse(b.overlay), SMALL, 1450, source)
    a.netns.call(lambda: echo.send(target, size, token))
    deadline = time.monotonic() + _ANSWER_S
    while time.monotonic() < deadline:
        if token in echo.received():
            return True
        time.sleep(_POLL_S)
    return False


def test_probe_passes_up_to_the_mtu_of_the_tunnel(echo: EchoSocket, a: Node, b: Node) -> None:
    assert answered(echo, a, b)
    assert answered(echo, a, b, 1450)
    with pytest.raises(OSError, match="too long"):
        answered(echo, a, b, 1451)


def test_opening_a_socket_restores_the_sysctl(a: Node) -> None:
    before = a.netns.run("sysctl", "-n", "net.ipv4.ping_group_range")
    a.netns.call(lambda: EchoSocket(Family.IPV6)).close()

    assert a.netns.run("sysctl", "-n", "net.ipv4.ping_group_range") == before


def test_probe_uses_the_tunnel_regardless_of_routes(
    shared: Cluster, echo: EchoSocket, a: Node, b: Node
) -> None:
    for node, other in ((a, b), (b, a)):
        node.route(other, Path(PathKind.NONE))
    assert not a.pods[0].ping(b.pods[0].ip, count=1)
    assert answered(echo, a, b)

    with packets.packet_socket(shared.switch, "p2") as wire:
        assert answered(echo, a, b)
        ports = set()
        while (outer := packets.received(wire)) is not None:
            # Destination port of UDP over IPv4 over Ethernet.
            ports.add(int.from_bytes(outer[0][36:38], "big"))
    # Packets of pods use the same port.
    assert 6784 in ports


def test_probe_is_lost_where_packets_of_pods_are_lost(echo: EchoSocket, a: Node, b: Node) -> None:
    b.foreign(
        "table inet hole { chain in { type filter hook prerouting priority -400; "
        "udp dport 6784 meta length > 1400 drop; } ; }"
    )

    assert answered(echo, a, b, 1350)
    assert not answered(echo, a, b, 1351)


def test_probe_is_answered_by_a_host_with_a_firewall_and_without_expose(
    echo: EchoSocket, a: Node, b: Node
) -> None:
    b.foreign(
        "table inet wall { chain in { type filter hook input priority 0; policy drop; "
        "udp dport 6784 accept; icmpv6 type echo-request accept; } ; }"
    )
    b.options(exposed=False)
    assert not a.netns.ping(b.overlay, count=1)
    assert answered(echo, a, b)
    b.options(exposed=True)


@pytest.mark.parametrize("exposed", [True, False])
def test_probe_over_ipv4_uses_the_tunnel_regardless_of_routes(
    a: Node, b: Node, ipv4_echo: EchoSocket, *, exposed: bool
) -> None:
    for node, other in ((a, b), (b, a)):
        end = ("vxlan-6784", Prefix.parse(other.overlay))
        node.inputs = with_path(node.inputs, other.name, probe=end)
        node.options(has_ipv6=False, exposed=exposed)
    a.netns.run("ip", "route", "replace", str(b.block), "dev", "eth0", "proto", "84")

    passes = [answered(ipv4_echo, a, b, size, by_ipv4=True) for size in (SMALL, 1450)]

    for node, other in ((a, b), (b, a)):
        node.inputs = with_path(node.inputs, other.name, probe=None)
        node.options(has_ipv6=True, exposed=True)
    assert passes == [True, True]


def test_guard_drops_other_link_local_packets_from_the_tunnel(
    echo: EchoSocket, a: Node, b: Node
) -> None:
    """The guard drops other link-local packets, and echo packets with other addresses."""

    def udp(node: Node) -> socket.socket:
        return node.netns.call(lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))

    def arrives() -> bool:
        with udp(a) as sender, udp(b) as listener:
            listener.bind(("::", PORT))
            listener.settimeout(_ANSWER_S / 2)
            index = a.netns.call(lambda: socket.if_nametoindex("vxlan-6784"))
            sender.sendto(b"hello", (_link_local(b), PORT, 0, index))
            return packets.received(listener) is not None

    b.forget_rule("from_tunnel", "ip6 saddr != @remote6 drop")
    b.forget_rule("from_tunnel", "ip6 daddr != @local6 drop")
    assert arrives()

    b.reconcile()
    assert not arrives()


def test_pods_cannot_reach_link_local_addresses_of_tunnels(a: Node, b: Node) -> None:
    """No host forwards link-local packets, so a pod cannot answer for a peer."""
    pod = a.pods[0].netns
    via = ["via", "fe80::1", "dev", "eth0"]
    pod.run("ip", "-6", "route", "replace", f"{_link_local(b)}/128", *via)

    assert not pod.ping(f"{_link_local(b)}%eth0", count=1)
    assert not pod.ping(f"{_link_local(a)}%eth0", count=1)
    pod.run("ip", "-6", "route", "del", f"{_link_local(b)}/128")


def test_probe_is_answered_without_a_route_back(echo: EchoSocket, a: Node, b: Node) -> None:
    b.route(a, relay(a))
    b.netns.run("ip", "route", "del", str(a.block))

    assert answered(echo, a, b)


def test_reconcile_enables_ipv6_on_the_tunnel_again(echo: EchoSocket, a: Node, b: Node) -> None:
    b.netns.set_sysctl("net/ipv6/conf/vxlan-6784/disable_ipv6", "1")
    assert not answered(echo, a, b)

    b.reconcile()
    b.reconcile()
    assert answered(echo, a, b)


def _link_local(node: Node) -> str:
    return str(naming.tunnel_link_local(node.name)).split("/")[0]
