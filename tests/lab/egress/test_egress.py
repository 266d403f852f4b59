"""Selected pods leave the cluster with an egress address or not at all, in both families.

n2 has the first addresses. All nodes have `rp_filter=1`.
"""

from __future__ import annotations

import socket

import pytest

from tests.kernel import packets
from tests.kernel.namespaces import join, netns
from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import (
    FIRST,
    SERVER,
    both,
    hold,
    seen_as,
    wait_for_gateways,
)
from tests.lab.sharing import borrowed
from tests.lab.spaces import host, inside, underlay
from tests.waiting import wait_until

pytestmark = pytest.mark.lab

HOPS, FAR = ("192.0.2.1", "2001:db8:5::1"), ("203.0.113.7", "2001:db8:6::7")
# The router masquerades packets that enter the overlay from outside.
NODE_PORT = """table inet services {{ chain ports {{ type nat hook prerouting priority dstnat;
    tcp dport 30080 dnat ip to {}:8080; tcp dport 30080 dnat ip6 to [{}]:8080; }}; }}"""


@pytest.fixture(scope="module")
def lab(egress_nodes):
    with borrowed(egress_nodes) as made:
        hold(made.node("n2"), FIRST)
        wait_for_gateways(made.node("n1"), ["n2", "n2"])
        yield made
        hold(made.node("n2"), FIRST, "del")


@pytest.fixture(scope="module")
def capture(lab):
    with egress_lab.outside(lab) as found:
        yield found


def in_fragments(pod, address):
    """The first answer over IPv6 only teaches the server the MTU."""
    tries = (seen_as(pod, address, socket.SOCK_DGRAM, size=4000, timeout_s=s) for s in (0.2, 2))
    return next(filter(None, tries), "")


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_pod_has_the_address_from_its_first_packet(lab, capture, node):
    capture.take()

    pod = lab.node(node).add_pod("pay-first")

    assert tuple(seen_as(pod, each, socket.SOCK_DGRAM) for each in SERVER) == FIRST
    assert both(pod) == FIRST
    assert all(egress_lab.exchanges_large(pod, each) for each in SERVER)
    assert tuple(map(in_fragments, [pod, pod], SERVER, strict=False)) == FIRST
    assert capture.take() == set(FIRST)


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_other_pod_has_the_address_of_its_node(lab, capture, node):
    layout = lab.node(node).layout

    assert both(lab.node(node).add_pod("other")) == (layout.address, layout.address6)


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_pod_keeps_its_source_port(lab, node):
    pod = lab.node(node).add_pod("pay-stun")

    for server, address in zip(SERVER, FIRST, strict=True):
        with (
            egress_lab.socket_in(pod, server, socket.SOCK_DGRAM) as near,
            packets.udp_socket(underlay(lab), 3478, near.family) as far,
        ):
            far.settimeout(5)
            near.sendto(b"?", (server, 3478))

            assert far.recvfrom(1)[1][:2] == (address, near.getsockname()[1])


def test_node_port_of_a_selected_pod_works_at_its_gateway(lab):
    pod, gateway = lab.node("n1").add_pod("pay-web"), lab.node("n2")
    host(gateway).run("nft", NODE_PORT.format(*pod.addresses))
    own = gateway.layout.address, gateway.layout.address6

    with egress_lab.Server(inside(pod).call).running():
        seen = [seen_as(underlay(lab), each, port=30080) for each in (*own, *FIRST)]

    assert all(seen), seen


def test_packets_leave_as_the_host_routes_them_from_the_address(lab, capture):
    """Only a table for that address leads to the server, through a second card."""
    gateway, pods = host(lab.node("n2")), [node.add_pod("pay-far") for node in lab.nodes()]
    with netns("far") as far, egress_lab.Server(far.call).running():
        join(gateway, far, "eth1", "eth0")
        gateway.set_sysctl("net/ipv4/conf/eth1/rp_filter", "1")
        hold(lab.node("n2"), FIRST, "del")
        for family, address, hop, server in zip(("-4", "-6"), FIRST, HOPS, FAR, strict=True):
            at_once = ["nodad"] * (family == "-6")
            for space, device, each in ((gateway, "eth1", address), (far, "eth0", hop)):
                space.run("ip", "address", "add", each, "dev", device, *at_once)
            far.run("ip", "address", "add", server, "dev", "eth0", *at_once)
            far.run("ip", "route", "add", address, "dev", "eth0")
            route = "default", "via", hop, "dev", "eth1", "onlink", "table", "100"
            gateway.run("ip", family, "route", "add", *route)
            gateway.run("ip", family, "rule", "add", "from", address, "lookup", "100")
        try:
            for pod in pods:
                wait_until(lambda p=pod: tuple(seen_as(p, each) for each in FAR) == FIRST, 30)
            assert lab.node("n2").exec(["weave", "verify"]).returncode == 0
        finally:
            gateway.run("ip", "link", "delete", "eth1")
            for family, address in zip(("-4", "-6"), FIRST, strict=True):
                gateway.run("ip", family, "rule", "delete", "from", address, "lookup", "100")
            hold(lab.node("n2"), FIRST)

    egress_lab.wait_for(pods[0], FIRST)
    wait_until(lambda: "lookup 100" not in gateway.run("ip", "rule"))


@pytest.mark.xfail(strict=True, reason="only nftables keeps the address of a pod inside")
def test_no_packet_leaves_between_a_flush_and_the_repair(lab, capture):
    node = lab.node("n1")
    pod = node.add_pod("pay-flushed")
    node.stop("router")
    capture.take()

    node.exec(["nft", "flush ruleset"])
    for each in SERVER:
        seen_as(pod, each, socket.SOCK_DGRAM, timeout_s=0.2)

    left = capture.take()
    node.start("router")
    assert left <= set(FIRST)
