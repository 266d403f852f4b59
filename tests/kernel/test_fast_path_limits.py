"""A packet that only resembles a known connection gets what the normal path gives it."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node
from tests.kernel.fast_path import prepare_node, with_programs
from tests.kernel.test_fast_path_tunnel import connected, counters, unwraps_ipv6
from tests.kernel.test_flow_cache import PROGRAMS
from tests.lab.spaces import mac
from tests.waiting import wait_until
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.planner.peer_path import Path
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.features.fast_path.core import flow_cache
from weave_router.features.fast_path.core.flow_cache import FlowCache, Found
from weave_router.features.fast_path.kernel.layout import LEASE_NS
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

# `packets.udp_packet` has this source port.
SOURCE_PORT, PORT, SERVICE_PORT = 40000, 7000, 80
ROUNDS = 20
TUNNEL = naming.VXLAN[Family.IPV4]
# IEEE 802.1Q: priority 7 in VLAN 42.
TAG = bytes.fromhex("8100e02a")
_SO_NO_CHECK, _UDP_SEGMENT = 11, 103


@dataclass(frozen=True, slots=True)
class Pair:
    """A UDP connection between pods of two nodes."""

    nodes: Cluster
    near: socket.socket
    far: socket.socket

    def is_fast(self, port: int = PORT) -> bool:
        """Exchanges some datagrams. Returns whether both nodes have sent one on the fast path."""
        a, b = self.nodes.nodes
        before = counters(a).sent, counters(b).received
        for _ in range(ROUNDS):
            self.exchange(port)
        return counters(a).sent > before[0] and counters(b).received > before[1]

    def exchange(self, port: int = PORT) -> None:
        self.near.sendto(b"?", (self.nodes.nodes[1].pods[0].ip, port))
        self.far.sendto(*self.far.recvfrom(100))
        self.near.recv(100)

    def arrivals(self, send: Callable[[], object], port: int = PORT) -> int:
        """How many datagrams arrive that `send` puts between those of the connection."""
        target, arrived = (self.nodes.nodes[1].pods[0].ip, port), 0
        for _ in range(ROUNDS):
            self.exchange(port)
            send()
            self.near.sendto(b"end", target)
            arrived += len(list(iter(lambda: self.far.recv(1 << 16), b"end")))
        return arrived


@pytest.fixture
def pair() -> Iterator[Pair]:
    with with_programs(2, PROGRAMS, pods=1) as nodes:
        for node in nodes.nodes:
            prepare_node(node)
        a, b = nodes.nodes
        with (
            packets.udp_socket(a.pods[0].netns, SOURCE_PORT) as near,
            packets.udp_socket(b.pods[0].netns, PORT) as far,
        ):
            for each in (near, far):
                each.settimeout(10)
            yield Pair(nodes, near, far)


def arranged(node: Node) -> Found:
    wanted = flow_cache.wanted(node.inputs, [pod.record.link for pod in node.pods])
    assert isinstance(wanted, FlowCache)
    return node.netns.call(lambda: node.datapath.arrange(wanted))


@contextlib.contextmanager
def fast_connection(a: Node, b: Node) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Both ends of a TCP connection that has just used the fast path."""
    near, far = connected(a.pods[0], b.pods[0], socket.AF_INET)

    def is_fast() -> bool:
        is_stored = counters(a).sent > 0 and counters(b).sent > 0
        for _ in range(ROUNDS):
            near.sendall(b"?")
            far.sendall(far.recv(1))
            near.recv(1)
        return is_stored

    with near, far:
        wait_until(is_fast)
        yield near, far


def test_a_pod_puts_no_frame_on_a_vlan_of_the_underlay(pair: Pair) -> None:
    a, b = pair.nodes.nodes
    pod = a.pods[0]
    packet = packets.udp_packet(pod.ip, b.pods[0].ip, PORT, b"tagged")
    frame = packets.frame(mac(pod.netns, "eth0"), naming.GATEWAY_MAC, packet)
    wait_until(pair.is_fast)

    with (
        packets.packet_socket(pod.netns, "eth0") as sender,
        packets.packet_socket(a.netns, "eth0") as wire,
    ):
        pair.arrivals(lambda: sender.send(frame[:12] + TAG + frame[12:]))
        assert not any(each.endswith(b"tagged") for each in packets.frames(wire))
        assert pair.arrivals(lambda: sender.send(frame)) > 0


def test_a_peer_cannot_skip_the_translation_of_a_connection(pair: Pair) -> None:
    a, b = pair.nodes.nodes
    source, target = a.pods[0].ip, b.pods[0].ip
    b.foreign(
        "table ip services { chain in { type nat hook prerouting priority -100; "
        f"udp dport {SERVICE_PORT} dnat to {target}:{PORT}; }}; "
        "chain on { type filter hook forward priority 0; "
        f"udp dport {PORT} ct status & dnat == 0 drop; }}; }}"
    )
    inner = packets.udp_packet(source, target, PORT, b"direct")
    direct = packets.vxlan(packets.frame(mac(a.netns, TUNNEL), mac(b.netns, TUNNEL), inner))
    # The programs learn from an ordinary connection which device leads to the peer.
    with fast_connection(a, b):
        before = counters(b).learned
        wait_until(lambda: pair.is_fast(SERVICE_PORT) or counters(b).learned > before + 1)

    with packets.udp_socket(a.netns) as peer:
        peer.setsockopt(socket.SOL_SOCKET, _SO_NO_CHECK, 1)

        def send() -> None:
            peer.sendto(direct, (b.underlay, TUNNEL_PORT))

        assert pair.arrivals(send, SERVICE_PORT) == 0


def test_fragments_arrive_on_the_normal_path(pair: Pair) -> None:
    a, b = pair.nodes.nodes
    wait_until(pair.is_fast)
    before = counters(a).sent

    for _ in range(ROUNDS):
        pair.near.sendto(bytes(4000), (b.pods[0].ip, PORT))
        assert len(pair.far.recv(5000)) == 4000

    assert counters(a).sent == before


def test_datagrams_that_a_pod_sends_in_one_call_arrive(pair: Pair) -> None:
    """Libraries for QUIC do that."""
    target = pair.nodes.nodes[1].pods[0].ip, PORT
    size = [(socket.SOL_UDP, _UDP_SEGMENT, struct.pack("=H", 1000))]
    wait_until(pair.is_fast)

    assert pair.arrivals(lambda: pair.near.sendmsg([bytes(3000)], size, 0, target)) == 3 * ROUNDS


def test_a_segment_above_the_mtu_of_the_path_gets_an_icmp_error(pair: Pair) -> None:
    """TCP calls a single segment a large packet with one part."""
    a, b = pair.nodes.nodes
    a.inputs = with_path(a.inputs, b.name, route=Path(mtu=1300))
    a.reconcile()

    with fast_connection(a, b) as (near, far):
        near.sendall(bytes(1350))
        assert far.recv(1)

    assert "mtu 1300" in a.pods[0].netns.run("ip", "route", "get", b.pods[0].ip)


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("sender", [0, 1], ids=["same node", "other node"])
def test_a_datagram_above_the_mtu_of_its_pod_gets_an_icmp_error(sender, family):
    with with_programs(2, PROGRAMS) as nodes:
        for node in nodes.nodes:
            prepare_node(node)
        node, client = nodes.nodes[0], nodes.nodes[sender].pods[1]
        server = node.pods[0]
        node.netns.run("ip", "link", "set", server.record.link, "mtu", "1300")
        server.netns.run("ip", "link", "set", "eth0", "mtu", "1300")
        address, headers = (server.ip, 28) if family == socket.AF_INET else (server.ip6, 48)
        near, far = (
            pod.netns.call(lambda: socket.socket(family, socket.SOCK_DGRAM))
            for pod in (client, server)
        )

        def exchange():
            for _ in range(ROUNDS):
                near.send(bytes(1300 - headers))
                far.sendto(b"!", far.recvfrom(1)[1])
                near.recv(1)

        def is_fast():
            before = counters(node)
            exchange()
            after = counters(node)
            return after.received > before.received or after.local > before.local + ROUNDS

        with near, far:
            near.settimeout(10)
            far.settimeout(10)
            far.bind(("", PORT))
            near.connect((address, PORT))
            counters(nodes.nodes[sender])
            if family == socket.AF_INET or client in node.pods or unwraps_ipv6():
                wait_until(is_fast)
            exchange()
            near.send(bytes(1301 - headers))

            with pytest.raises(OSError, match="Message too long"):
                near.recv(1)


@pytest.mark.parametrize("change", ["input rule", "next hop"])
def test_a_change_below_the_tunnel_holds_after_the_lease(pair: Pair, change: str) -> None:
    """No router reports it to the programs."""
    a, b = pair.nodes.nodes
    wait_until(pair.is_fast)

    if change == "input rule":
        hook = "type filter hook input priority 0"
        b.netns.run("nft", f"table ip x {{ chain c {{ {hook}; udp dport {TUNNEL_PORT} drop; }}; }}")
    else:
        a.netns.run(*f"ip neigh replace {b.underlay} lladdr 02:00:00:00:00:77 dev eth0".split())
    for _ in range(ROUNDS):
        pair.near.sendto(b"early", (b.pods[0].ip, PORT))
        time.sleep(2 * LEASE_NS / 1e9 / ROUNDS)
    pair.near.sendto(b"late", (b.pods[0].ip, PORT))

    pair.far.settimeout(0.2)
    with contextlib.suppress(TimeoutError):
        while True:
            assert pair.far.recv(100) == b"early"


def test_a_limit_at_the_tunnel_device_ends_the_fast_path_between_nodes(pair: Pair) -> None:
    a, _ = pair.nodes.nodes
    wait_until(pair.is_fast)

    a.netns.run(*f"tc qdisc add dev {TUNNEL} root tbf rate 1mbit burst 32k latency 50ms".split())
    assert arranged(a).left_alone.keys() == {TUNNEL, "eth0"}
    time.sleep(LEASE_NS / 1e9)
    before = arranged(a).counters
    for _ in range(ROUNDS):
        pair.exchange()

    after = arranged(a).counters
    assert (after.sent, after.received) == (before.sent, before.received)
