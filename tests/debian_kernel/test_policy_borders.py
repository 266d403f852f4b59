"""The rules about outside clients, users and isolated pods hold with IPVS and with WireGuard."""

from __future__ import annotations

import pytest

from tests.debian_kernel.encrypted_nodes import encrypt, exchange_keys, set_mode
from tests.debian_kernel.pings import reaches
from tests.kernel import packets
from tests.kernel.cluster import cluster
from tests.kernel.test_policy_crossing import (
    PORT,
    ROUNDS,
    assert_closed_until_one_admits,
    policed,
    talking,
    use_direct_path,
)
from tests.kernel.test_users import assert_user_talks, forgery_arrives, user_socket
from weave_router.core.encryption import Mode

pytestmark = pytest.mark.timeout(600)

SERVICE = "10.96.0.7"


@pytest.fixture
def nodes():
    with cluster(2, pods=1) as made:
        assert reaches(made.nodes[0].pods[0], made.nodes[1].pods[0].ip)
        yield made


def balance(node, address, pod):
    """Sets IPVS up as kube-proxy does."""
    node.netns.run("ipvsadm", "-A", "-u", f"{address}:{PORT}", "-s", "rr")
    node.netns.run("ipvsadm", "-a", "-u", f"{address}:{PORT}", "-r", f"{pod.ip}:{PORT}", "-m")
    node.netns.set_sysctl("net/ipv4/vs/conntrack", "1")


def test_ipvs_leads_an_outside_client_to_another_node(nodes):
    a, b = nodes.nodes
    balance(a, a.underlay, b.pods[0])

    with packets.udp_socket(b.pods[0].netns, PORT) as server:
        server.settimeout(5)
        packets.send_datagram(nodes.outsider, a.underlay, PORT, b"?")

        assert server.recvfrom(1)[1][0] == a.overlay


@pytest.mark.parametrize("is_direct", [False, True], ids=["tunnel", "direct"])
def test_ipvs_opens_nothing_between_isolated_pods(nodes, is_direct):
    with policed(nodes.nodes, is_ipv6=False) as ends, talking(ends) as talk:
        if is_direct:
            use_direct_path(ends)
        for end in ends:
            end.node.netns.add_loopback_address(SERVICE)
            balance(end.node, SERVICE, end.other.pod)
            end.isolate()
        talk.targets = [SERVICE, SERVICE]
        assert talk.exchange() == [0, 0]

        ends[1].isolate(admits=ends[0])
        assert talk.exchange() == [ROUNDS, ROUNDS]


@pytest.mark.kernel_wireguard
def test_wireguard_carries_the_tag_and_users_but_no_forgery(nodes):
    a, b = nodes.nodes
    for node in (a, b):
        set_mode(node, Mode.PERMISSIVE)
    exchange_keys(nodes)
    encrypt(a, b)
    encrypt(b, a)
    assert reaches(a.pods[0], b.pods[0].ip)

    assert_user_talks(a, b.pods[0], b.pods[0].ip)
    with user_socket(a, b.overlay) as sender:
        assert not forgery_arrives(sender, b, a.pods[0].ip, (b.overlay, 6784))
    for is_ipv6 in (False, True):
        with policed(nodes.nodes, is_ipv6=is_ipv6) as ends:
            assert_closed_until_one_admits(ends)
