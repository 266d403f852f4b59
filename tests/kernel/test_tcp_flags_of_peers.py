"""A node that calls a NodePort of a peer needs no ICMP error, which would narrow their tunnel."""

import socket

import pytest

from tests.kernel.cluster import cluster
from tests.lab.spaces import exchange

pytestmark = pytest.mark.kernel

SERVER, NODE_PORT, NARROW_MTU = ("10.99.0.200", 7000), 30007, 1200
# The server stands for a pod behind a narrow tunnel, such as one of Canal with an MTU of 1500.
PROXY = f"""table ip proxy {{
    chain in {{
        type nat hook prerouting priority -100
        meta l4proto {{ tcp, udp }} th dport {NODE_PORT} dnat to {SERVER[0]}:{SERVER[1]}
    }}
    chain out {{ type nat hook postrouting priority 100; ip daddr {SERVER[0]} masquerade; }}
}}"""


@pytest.fixture
def made():
    with cluster(2, pods=1) as made:
        node = made.nodes[0]
        node.foreign(PROXY)
        (route,) = node.netns.ip_json("route", "get", SERVER[0])
        node.netns.run("ip", "route", "add", SERVER[0], "dev", route["dev"], "mtu", str(NARROW_MTU))
        yield made


def test_call_through_a_node_port_leaves_the_mtu_between_the_nodes(made):
    node, caller = made.nodes

    with (
        made.outsider.call(lambda: socket.create_server(SERVER)) as listener,
        caller.netns.call(lambda: socket.create_connection((node.underlay, NODE_PORT), 3)) as near,
        listener.accept()[0] as far,
    ):
        far.settimeout(3)
        exchange(near, far)

    assert "mtu" not in caller.netns.run("ip", "route", "get", node.underlay)


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="UDP has no MSS: docs/limits.md")
def test_large_datagram_to_a_node_port_leaves_the_mtu_between_the_nodes(made):
    node, caller = made.nodes

    with (
        made.outsider.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as far,
        caller.netns.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as near,
    ):
        far.bind(SERVER)
        far.settimeout(3)
        for size in (NARROW_MTU, 1):
            near.sendto(bytes(size), (node.underlay, NODE_PORT))
        # The small one arrives after the error about the large one.
        while len(far.recv(NARROW_MTU)) > 1:
            pass

    assert "mtu" not in caller.netns.run("ip", "route", "get", node.underlay)
