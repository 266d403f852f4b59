"""With an outer lease, packets skip the rules only as tunnel packets (bpf/outer.h)."""

import json
import os
import socket
import time

import pytest

from tests.kernel import cluster_nodes, packets
from tests.kernel.fast_path import prepare_node, with_programs
from tests.kernel.test_fast_path_tunnel import PORT, connected, counters, unwraps_ipv6
from tests.kernel.test_flow_cache import PROGRAMS
from tests.lab.spaces import mac
from tests.waiting import wait_until
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.features.fast_path.kernel.layout import LEASE_NS
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

TUNNEL = naming.VXLAN[Family.IPV4]
ROUNDS = 20
FAMILIES = pytest.mark.parametrize(
    "family", [socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"]
)
_SO_NO_CHECK = 11


class Datagrams:
    """Datagrams from the pod of `a` to that of `b`. Without answers they are never stored."""

    def __init__(self, nodes, near, far):
        self.nodes, self.near, self.far = nodes, near, far
        self.a, self.b = nodes.nodes[:2]

    def send(self, data=b"x"):
        self.near.sendto(data, (self.b.pods[0].ip, PORT))

    def leased(self):
        """Sends some. Returns how many each node has handled with an outer lease."""
        before = counters(self.a).wrapped, counters(self.b).unwrapped
        for _ in range(ROUNDS):
            self.send()
            assert self.far.recv(100) == b"x"
        return counters(self.a).wrapped - before[0], counters(self.b).unwrapped - before[1]

    def begin(self, *, forever=True):
        """Waits for leases. With `forever`, only a new epoch ends them, however slow the test."""
        for node in (self.a, self.b) if forever else ():
            counters(node)
            node.datapath._programs._configure(lease_ns=3600 * 10**9)
        wait_until(lambda: self.greet(self.a) or all(self.leased()))

    def greet(self, node):
        """`b` learns from its own packets which device leads to a peer."""
        packets.send_datagram(self.b.pods[0].netns, node.pods[0].ip, PORT, b"hello")

    def rest(self):
        """All datagrams that have not been read."""
        self.far.settimeout(0.3)
        found = [data for data, _ in iter(lambda: packets.received(self.far), None)]
        self.far.settimeout(10)
        return found


@pytest.fixture
def nodes():
    with with_programs(4, PROGRAMS, pods=1) as made:
        for node in made.nodes:
            prepare_node(node)
            counters(node)
        yield made


@pytest.fixture
def flow(nodes):
    a, b, *_ = nodes.nodes
    with (
        packets.udp_socket(a.pods[0].netns, PORT + 1) as near,
        packets.udp_socket(b.pods[0].netns, PORT) as far,
    ):
        far.settimeout(10)
        yield Datagrams(nodes, near, far)


def add_rule(node, hook, rule):
    chain = f"type filter hook {hook} priority 10; {rule}"
    node.netns.run("nft", f"table inet {hook}ing {{ chain c {{ {chain}; }}; }}")


def counted(node, hook):
    listed = json.loads(node.netns.run("nft", "-j", f"list table inet {hook}ing"))
    found = listed["nftables"][-1]["rule"]["expr"]
    return next(each["counter"]["packets"] for each in found if "counter" in each)


def inject(flow, packet, sender=None):
    """Sends tunnel packets to `b` that have no UDP checksum, like those of the programs."""
    outer = packets.vxlan(
        packets.frame(mac(flow.a.netns, TUNNEL), mac(flow.b.netns, TUNNEL), packet)
    )
    with (sender or flow.a).netns.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as opened:
        opened.setsockopt(socket.SOL_SOCKET, _SO_NO_CHECK, 1)
        for _ in range(ROUNDS):
            opened.sendto(outer, (str(flow.b.underlay), TUNNEL_PORT))


@FAMILIES
def test_rules_see_each_packet_of_short_connections_but_few_tunnel_packets(flow, family):
    a, b = flow.a, flow.b
    for node in (a, b):
        add_rule(node, "forward", "tcp flags & (syn | fin) != 0 counter")
    add_rule(a, "output", f"udp dport {TUNNEL_PORT} counter")
    flow.begin()
    before = counted(a, "output"), counters(b).unwrapped

    for _ in range(ROUNDS):
        near, far = connected(a.pods[0], b.pods[0], family)
        with near, far:
            near.sendall(bytes(range(250)) * 20)
            near.shutdown(socket.SHUT_WR)
            assert far.makefile("rb").read() == bytes(range(250)) * 20
            far.close()
            assert near.recv(1) == b""

    # A slow machine may repeat a segment.
    assert min(counted(node, "forward") for node in (a, b)) >= 4 * ROUNDS
    assert counted(a, "output") - before[0] < ROUNDS
    is_unwrapped = counters(b).unwrapped - before[1] >= ROUNDS
    assert is_unwrapped == (family == socket.AF_INET or unwraps_ipv6())


@pytest.mark.parametrize("sizes", [(1200, 1200, 300) * 3, (200,) * 10], ids=["mixed", "small"])
def test_a_burst_arrives_in_order(flow, sizes):
    """A NIC delivers many packets in one poll. A qdisc that releases them at once does so, too."""
    sent = [bytes([number]) * size for number, size in enumerate(sizes)]
    flow.begin()

    def shape(rate):
        flow.nodes.switch.run(*f"tc qdisc replace dev p2 root handle 1: tbf {rate}".split())
        flow.near.sendto(bytes(1400), (flow.b.pods[0].ip, PORT + 2))

    # Each processor has its own queues.
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(before)})
    try:
        for _ in range(10):
            shape("rate 8bit burst 1600 limit 1m")
            for data in sent:
                flow.send(data)
            shape("rate 10gbit burst 1m limit 1m")

            assert [flow.far.recv(2000)[0] for _ in sent] == list(range(len(sent)))
    finally:
        os.sched_setaffinity(0, before)
    assert all(flow.leased())


def test_the_source_check_drops_a_packet_of_a_leased_peer(flow):
    flow.begin()
    before = counters(flow.b).unwrapped

    for source in (flow.b.pods[0].ip, "198.51.100.7", flow.a.pods[0].ip):
        inject(flow, packets.udp_packet(source, flow.b.pods[0].ip, PORT, source.encode()))

    assert flow.rest() == [flow.a.pods[0].ip.encode()] * ROUNDS
    assert counters(flow.b).unwrapped - before > 2 * ROUNDS


def test_a_lease_counts_only_for_its_peer(flow):
    other = flow.nodes.nodes[2]
    add_rule(flow.b, "input", f"ip saddr {other.underlay} drop")
    flow.begin()
    before = counters(flow.b).wrapped
    wait_until(lambda: flow.greet(other) or counters(flow.b).wrapped > before)

    inject(flow, packets.udp_packet(other.pods[0].ip, flow.b.pods[0].ip, PORT, b"no"), other)

    assert flow.rest() == []


@pytest.mark.parametrize("hook", ["output", "input"])
def test_a_rule_against_tunnel_packets_holds_after_the_lease(flow, hook):
    """No router reports it. Packets that use a lease must not renew it."""
    flow.begin(forever=False)

    add_rule(flow.a if hook == "output" else flow.b, hook, f"udp dport {TUNNEL_PORT} drop")
    for _ in range(ROUNDS):
        flow.send(b"early")
        time.sleep(2 * LEASE_NS / 1e9 / ROUNDS)
    for _ in range(ROUNDS):
        flow.send(b"late")

    assert b"late" not in flow.rest()


def test_the_first_packet_after_a_change_of_path_takes_the_new_path(flow):
    relay = flow.nodes.nodes[2]
    add_rule(relay, "forward", f"udp dport {PORT} counter")
    flow.begin()

    flow.a.inputs = with_path(flow.a.inputs, flow.b.name, route=cluster_nodes.relay(relay))
    flow.a.reconcile()
    flow.send()

    assert flow.far.recv(100) == b"x"
    assert counted(relay, "forward") == 1


def test_a_new_address_of_a_peer_ends_the_lease(flow):
    """Encryption, too, only changes the FDB entry of the same MAC address."""
    flow.begin()
    unused = Prefix.parse("10.99.0.77")
    ends = tuple(end._replace(address=unused) for end in flow.a.inputs.paths[flow.b.name].ends)

    flow.a.inputs = with_path(flow.a.inputs, flow.b.name, ends=ends)
    flow.a.reconcile()
    flow.send()

    assert flow.rest() == []


def test_a_marked_packet_does_not_use_the_lease_of_others(flow):
    add_rule(flow.a, "forward", "udp length 9 accept; meta mark set 7")
    add_rule(flow.a, "output", "meta mark 7 drop")
    flow.begin()

    for _ in range(ROUNDS):
        flow.send(b"marked")

    assert flow.rest() == []


def test_a_packet_keeps_the_mark_that_the_host_gives_to_tunnel_packets(flow):
    add_rule(flow.b, "input", f"udp dport {TUNNEL_PORT} meta mark set 7")
    add_rule(flow.b, "forward", f"udp dport {PORT} iifname {TUNNEL} meta mark != 7 drop")
    flow.begin()

    assert all(flow.leased())
