"""The flow cache on paths without a tunnel, with npc and both families."""

import socket

import pytest

from tests.fast_path import changes
from tests.fast_path.stream import waiting
from tests.kernel.packets import frame, packet_socket, udp_packet
from tests.lab.fast_path.test_fast_path import INVALID, ON, SOON_S, forwarded, rule
from tests.lab.fast_path.test_fast_path_changes import MARGIN_S
from tests.lab.fast_path.test_fast_path_packets import (
    KEEPALIVE_S,
    LEASE_S,
    RANGE,
    SOURCE_PORT,
    known_for_s,
)
from tests.lab.kubernetes import cluster_with_npc, passes
from tests.lab.paths.test_direct import kinds
from tests.lab.spaces import connected, datagrams, exchange, host, mac
from tests.waiting import wait_until
from weave_lab.traffic import transfer
from weave_router.core.rules.ruleset import ACCEPTED

pytestmark = pytest.mark.lab

SERVICE = "10.96.0.10"
# An `exchange` has at least 40 packets.
FEW = 10


@pytest.fixture(scope="module")
def cluster():
    variables = ON | {"WEAVE_DIRECT": "1", "IPALLOC_RANGE": RANGE}
    with cluster_with_npc("t-fast-direct", 2, variables) as made:
        for node in made.lab.nodes():
            rule(node, "proxy", INVALID)
            rule(node, "normal", "meta l4proto { tcp, udp } counter")
        wait_until(lambda: kinds(made.lab) == ["direct", "direct"])
        yield made


@pytest.fixture(scope="module")
def pods(cluster):
    made = cluster.add_pod("n1", "web", "web"), cluster.add_pod("n2", "db", "db")
    wait_until(lambda: passes(*made))
    return made


def counted(cluster, table):
    listings = (node.exec(["nft", f"list table inet {table}"]) for node in cluster.lab.nodes())
    return sum(int(each.stdout.partition("packets ")[2].split()[0]) for each in listings)


def wait_until_fast(cluster, work):
    """Until nearly no packet of either direction passes the firewall of either node."""

    def is_fast():
        before = counted(cluster, "normal")
        work()
        return counted(cluster, "normal") - before < FEW

    wait_until(is_fast)


@pytest.mark.parametrize(("target", "port"), [("ipv4", 81), ("ipv6", 82), ("service", 83)])
def test_connection_is_fast_and_stays_known(cluster, pods, target, port):
    web, db = pods
    address = {"ipv4": db.address, "ipv6": db.addresses[1], "service": SERVICE}[target]
    nat = f"type nat hook prerouting priority -100; ip daddr {SERVICE} dnat to {db.address};"
    assert not web.node.exec(["nft", f"table ip service {{ chain c {{ {nat} }}; }}"]).stderr

    with connected(web, db, address, port, port) as ends:
        wait_until_fast(cluster, lambda: exchange(*ends))

        assert all(known_for_s(node, port) > KEEPALIVE_S for node in cluster.lab.nodes())


def test_bulk_data_arrives_and_is_valid_for_conntrack(cluster, pods):
    before = counted(cluster, "proxy")

    transfer(pods[1], pods[0], 64 << 20)

    assert counted(cluster, "proxy") == before


def test_entry_fits_only_the_mac_address_that_the_rules_saw(cluster, pods):
    n1, n2 = (host(node) for node in cluster.lab.nodes())
    stranger, packet = "02:00:00:00:00:07", udp_packet(pods[0].address, pods[1].address, 84, b"x")
    rule(pods[1].node, "strangers", f"ether saddr {stranger} drop")
    receiver = mac(n2, "eth0")
    with (
        datagrams(pods[0], socket.AF_INET, SOURCE_PORT) as near,
        datagrams(pods[1], socket.AF_INET, 84) as far,
        packet_socket(n1, "eth0") as wire,
    ):
        near.connect(far.getsockname())
        far.connect(near.getsockname())

        def turns():
            for sender, other in [(near, far), (far, near)] * 20:
                sender.send(b".")
                other.recv(1)

        wait_until_fast(cluster, turns)
        senders = mac(n1, "eth0"), bytes.fromhex(stranger.replace(":", ""))
        # Any change of the rules ends all entries. The first frame below makes a new one.
        rule(pods[1].node, "anew", "counter")
        for sender in senders * 20:
            wire.send(frame(sender, receiver, packet))

        assert [far.recv(9) for _ in range(20)] == [b"x"] * 20
        far.setblocking(False)
        assert not list(waiting(far))


def test_policy_stops_a_connection(cluster):
    assert changes.lateness_s(cluster, "a network policy", LEASE_S) < LEASE_S + MARGIN_S


def test_connection_moves_to_the_tunnel_with_its_route(cluster, pods):
    node = cluster.lab.node("n2")
    with connected(*pods, pods[1].address, 85, 85) as ends:
        wait_until_fast(cluster, lambda: exchange(*ends))

        node.stop("router")
        node.start("router", environment={"WEAVE_DIRECT": "0"})
        node.wait_ready()
        wait_until(lambda: kinds(cluster.lab) == ["vxlan", "vxlan"])

        wait_until_fast(cluster, lambda: exchange(*ends))


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        ("weave fastpath off", "weave fastpath on"),
        ("tc qdisc add dev eth0 ingress", "tc qdisc del dev eth0 ingress"),
    ],
    ids=["paused", "left alone"],
)
def test_no_mark_leaves_by_a_nic_without_the_programs(cluster, pods, begin, end):
    node = cluster.lab.node("n1")
    marked = f"oifname eth0 meta mark and {ACCEPTED} != 0 counter"
    with connected(*pods, pods[1].address, 7010, 7010) as ends:
        wait_until_fast(cluster, lambda: exchange(*ends))

        assert not node.exec(begin.split()).stderr
        wait_until(lambda: 'oifname "eth0"' not in guard_fwd(node), SOON_S)
        rule(node, "marked", marked)
        exchange(*ends)
        found = forwarded(node, "marked")
        node.exec(["nft", "delete table inet marked"])
        assert not node.exec(end.split()).stderr

        assert found == 0
        wait_until_fast(cluster, lambda: exchange(*ends))


def guard_fwd(node):
    return node.exec(["nft", "list chain inet weave guard_fwd"]).stdout
