"""Nodes encrypt the packets of their pods without WireGuard in the kernel."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.debian_kernel.encrypted_nodes import arrange, exchange_keys, mtu
from tests.debian_kernel.pings import PATIENCE_S, pinging, reaches
from tests.debian_kernel.underlay import count, counted
from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import dnat
from tests.sleeve.nodes import Carriers, encrypting_nodes
from tests.waiting import wait_until
from weave_router.core import naming

pytestmark = pytest.mark.kernel

IPV4_AND_ICMP_BYTES = 28
PORT, TUNNEL_PORT = 9999, 6784
NO_MAC = bytes(6)
OUTSIDE = "192.0.2.77"


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def made(request: pytest.FixtureRequest) -> Iterator[tuple[Cluster, Carriers]]:
    """Two nodes with an underlay of either family."""
    with encrypting_nodes(underlay6=request.param) as found, counted(found[0].switch):
        yield found


def test_packets_of_pods_are_encrypted(made: tuple[Cluster, Carriers]) -> None:
    nodes, _ = made
    a, b = nodes.nodes
    (pod,), (target,) = a.pods, b.pods
    before = count(nodes.switch, "clear")

    largest = str(mtu(a) - IPV4_AND_ICMP_BYTES)
    assert reaches(pod, target.ip)
    assert reaches(pod, target.ip, "-s", largest, "-M", "do")
    assert reaches(pod, target.ip6)

    assert count(nodes.switch, "clear") == before
    assert count(nodes.switch, "encrypted") >= 6


@pytest.mark.parametrize("version", [4, 6])
def test_connection_carries_all_data(made: tuple[Cluster, Carriers], version: int) -> None:
    a, b = made[0].nodes
    target = b.pods[0]
    content = random.Random(version).randbytes(3 << 20)

    assert transferred(a.pods[0], target, target.ip if version == 4 else target.ip6, content)


@pytest.fixture
def filtering(made):
    """The second node has the strict reverse path filter that firewalld has by default."""
    a, b = made[0].nodes
    rule = f"ip6 daddr {b.pods[0].ip6} fib saddr . mark . iif oif missing drop"
    chain = f"chain c {{ type filter hook prerouting priority 10; {rule}; }}"
    b.netns.run("nft", f"table ip6 strict {{ {chain}; }}")
    yield a, b
    b.netns.run("nft", "delete table ip6 strict")


def test_ipv6_of_a_pod_passes_a_reverse_path_filter(filtering):
    (pod,), (target,) = (node.pods for node in filtering)

    assert reaches(pod, target.ip6)
    assert transferred(pod, target, target.ip6, bytes(1 << 20))


def test_ipv6_of_a_node_passes_a_reverse_path_filter(filtering, request):
    a, b = filtering
    limit_s = PATIENCE_S
    if request.node.callspec.params["made"]:
        reason = "the route to the end of an IPv6 tunnel uses WireGuard, but packets come by VXLAN"
        request.applymarker(pytest.mark.xfail(strict=True, reason=reason))
        limit_s = 2

    assert a.netns.succeeds("ping", "-c", "1", "-W", str(limit_s), b.pods[0].ip6)


def test_host_reaches_pods_of_other_nodes_from_any_address(made: tuple[Cluster, Carriers]) -> None:
    a, b = made[0].nodes
    a.netns.run("ip", "address", "add", OUTSIDE, "dev", "lo")

    assert a.netns.ping(b.pods[0].ip, count=1, options=["-I", OUTSIDE, "-W", str(PATIENCE_S)])


@pytest.mark.parametrize("is_masqueraded", [False, True])
def test_pod_cannot_send_into_the_tunnel(
    made: tuple[Cluster, Carriers], is_masqueraded: bool
) -> None:
    """The packet inside would have any source. kube-proxy masquerades packets to some Services."""
    a, b = made[0].nodes
    pod, target = a.pods[0], b.pods[0]
    if is_masqueraded:
        a.foreign(
            "table ip services { chain out { type nat hook postrouting priority 99; "
            f"ip saddr {pod.ip} udp dport {TUNNEL_PORT} masquerade; }} ; }}"
        )
    forged = packets.udp_packet(a.overlay, target.ip, PORT, b"forged")
    inner = packets.vxlan(packets.frame(NO_MAC, naming.tunnel_mac(b.name), forged))

    with packets.udp_socket(target.netns, PORT) as listener:
        listener.settimeout(PATIENCE_S)
        packets.send_datagram(pod.netns, b.overlay, TUNNEL_PORT, inner)
        packets.send_datagram(pod.netns, target.ip, PORT, b"true")

        assert listener.recv(100) == b"true"
    a.drop_foreign()


def test_answer_of_a_pod_does_not_enter_the_tunnel(made: tuple[Cluster, Carriers]) -> None:
    """An answer from behind a host port has the address of the node, too."""
    a, b = made[0].nodes
    client, pod = a.pods[0], b.pods[0]
    a.foreign(
        "table ip services { chain out { type nat hook postrouting priority 99; "
        f"udp dport 30000 snat to {a.overlay}:{TUNNEL_PORT}; }} ; }}"
    )
    b.foreign(dnat(f"{pod.ip}:5000", "prerouting", "udp dport 30000"))
    forged = packets.udp_packet(b.overlay, client.ip, PORT, b"forged")
    inner = packets.vxlan(packets.frame(NO_MAC, naming.tunnel_mac(a.name), forged))

    try:
        with (
            packets.udp_socket(pod.netns, 5000) as server,
            packets.udp_socket(client.netns, PORT) as listener,
        ):
            server.settimeout(PATIENCE_S)
            listener.settimeout(PATIENCE_S)
            listener.sendto(b"question", (b.overlay, 30000))
            assert packets.received(server) == (b"question", (a.overlay, TUNNEL_PORT))
            server.sendto(inner, (a.overlay, TUNNEL_PORT))
            server.sendto(b"true", (client.ip, PORT))

            assert listener.recv(100) == b"true"
    finally:
        a.drop_foreign()
        b.drop_foreign()


def test_pod_cannot_send_into_the_tunnel_of_the_kernel(made: tuple[Cluster, Carriers]) -> None:
    """With WireGuard in the kernel, a rule drops the packet before."""
    a, b = made[0].nodes
    pod = a.pods[0]
    source = socket.inet_aton(pod.ip)
    a.options(encrypts_by_process=False)

    with packets.packet_socket(a.netns, naming.wireguard(0)) as device:
        device.settimeout(PATIENCE_S)
        packets.send_datagram(pod.netns, b.overlay, TUNNEL_PORT, b"forged")
        packets.send_datagram(pod.netns, b.overlay, PORT, b"true")
        seen = next(frame for frame in iter(lambda: device.recv(1 << 16), b"") if source in frame)

    assert seen.endswith(b"true")
    # The other node still uses its process, and both reach each other.
    assert reaches(pod, b.pods[0].ip)
    a.options(encrypts_by_process=True)


def test_packets_wait_while_the_process_is_dead(made: tuple[Cluster, Carriers]) -> None:
    nodes, carriers = made
    a, b = nodes.nodes
    assert reaches(a.pods[0], b.pods[0].ip)

    for node in (a, b):
        carriers.kill(node.number)
        with pinging(a.pods[0], b.pods[0]) as stop:
            carriers.start(node.number)
            assert reaches(a.pods[0], b.pods[0].ip)
            assert stop().lost == 0


def test_device_that_vanished_is_made_again(made: tuple[Cluster, Carriers]) -> None:
    nodes, _ = made
    a, b = nodes.nodes
    a.netns.run("ip", "link", "del", "weave-wg")

    a.reconcile()
    wait_until(partial(_has_device, a))
    exchange_keys(nodes)

    # Packets that wait for the new session may be lost.
    wait_until(lambda: a.pods[0].ping(b.pods[0].ip))


def test_third_device_gets_the_port_of_the_first_one(made: tuple[Cluster, Carriers]) -> None:
    """Each change of the keys makes another device, and these use two ports in turn."""
    node = made[0].nodes[0]

    for name in map(naming.wireguard, (1, 2)):
        node.options(wireguards=(name,))
        wait_until(partial(_has_device, node, name))


def _has_device(node: Node, name: str = naming.wireguard(0)) -> bool:
    """The process may still have the port of the old device."""
    try:
        return bool(arrange(node, device=name).key)
    except OSError:
        return False


def transferred(near: Pod, far: Pod, address: str, content: bytes) -> bool:
    """Whether a connection between two pods carries these bytes."""
    family = packets.family_of(address)
    with (
        far.netns.call(lambda: socket.create_server(("", 0), family=family)) as server,
        ThreadPoolExecutor(1) as sender,
    ):
        place = address, server.getsockname()[1]
        server.settimeout(PATIENCE_S)
        with near.netns.call(lambda: socket.create_connection(place, PATIENCE_S)) as client:
            sent = sender.submit(client.sendall, content)
            arrived = bytearray()
            connection, _ = server.accept()
            with connection:
                connection.settimeout(PATIENCE_S)
                while len(arrived) < len(content):
                    arrived += connection.recv(1 << 20) or pytest.fail("the connection has ended")
            sent.result()
    return arrived == content


@pytest.mark.xfail(strict=True, reason="nothing keeps the pod CIDR off the default route then")
def test_no_plaintext_leaves_without_both_routes_and_rules():
    with encrypting_nodes() as (nodes, _), counted(nodes.switch):
        a, b = nodes.nodes
        a.netns.run("nft", "flush ruleset")
        a.netns.run("ip", "route", "flush", "root", "10.32.0.0/12")

        a.pods[0].ping(b.pods[0].ip, count=1)

        assert count(nodes.switch, "clear") == 0
