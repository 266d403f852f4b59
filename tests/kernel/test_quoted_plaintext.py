"""An ICMP error quotes its packet. A decrypted one must not return to the underlay that way."""

import socket
from contextlib import contextmanager

import pytest

from tests.debian_kernel.encrypted_nodes import set_mode
from tests.debian_kernel.pings import PATIENCE_S, reaches
from tests.debian_kernel.underlay import captured
from tests.kernel.hostile_packets import packets_counted
from tests.sleeve.nodes import encrypting_nodes
from tests.waiting import wait_until
from weave_router.core import naming
from weave_router.core.encryption import Mode

pytestmark = pytest.mark.kernel

MARK = b"plaintext-of-a-pod"
COUNT = """table inet weave {
  counter arrived { }
  chain count { type filter hook input priority -10; udp dport 6784 counter name arrived; }
}"""


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def nodes(request):
    with encrypting_nodes(underlay6=request.param) as (made, _):
        yield made


@contextmanager
def host_firewall(node):
    chain = "chain input { type filter hook input priority 0; udp dport 6784 reject; }"
    node.netns.run("nft", f"table inet other {{ {chain}; }}")
    yield
    node.netns.run("nft", "delete", "table", "inet", "other")


@contextmanager
def deleted_tunnel(node):
    for device in naming.VXLAN.values():
        node.netns.run("ip", "link", "delete", device, check=False)
    yield
    node.reconcile()


@contextmanager
def deleted_tunnel_and_rules(node):
    set_mode(node, Mode.ON)
    node.netns.run("nft", "flush ruleset")
    with deleted_tunnel(node):
        yield


@pytest.mark.parametrize("fault", [host_firewall, deleted_tunnel, deleted_tunnel_and_rules])
def test_refused_tunnel_packet_is_not_quoted(nodes, fault):
    assert readable_frames(nodes, fault) == []


def readable_frames(nodes, fault):
    a, b = nodes.nodes
    assert reaches(a.pods[0], b.pods[0].ip)
    b.netns.run("sysctl", "net.ipv4.icmp_ratelimit=0", "net.ipv6.icmp.ratelimit=0")
    line = a.pods[0].netns.call(lambda: socket.socket(type=socket.SOCK_DGRAM))
    with line, fault(b), captured(nodes.switch) as frames:
        b.netns.run("nft", COUNT)
        before = packets_counted(b, "arrived")
        for _ in range(3):
            line.sendto(MARK, (b.pods[0].ip, 9))
        wait_until(lambda: packets_counted(b, "arrived") >= before + 3, PATIENCE_S)
        # An error could wait for the neighbour's address.
        assert b.netns.ping(a.underlay, count=1)
    return [each for each in frames if MARK in each]
