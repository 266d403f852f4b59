"""Each packet of a pod is one datagram of WireGuard, so these datagrams must meet few rules."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.debian_kernel.pings import reaches
from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node
from tests.kernel.hostile_packets import packets_counted
from tests.sleeve.nodes import encrypting_nodes
from weave_router.core.rules.closed_ports import WIREGUARD_PORTS

pytestmark = pytest.mark.kernel


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    with encrypting_nodes() as (made, _):
        yield made


def count_at_the_end(node: Node, chain: str) -> None:
    """Counts the datagrams of WireGuard that meet all rules of the chain."""
    rule = f"add rule inet weave {chain} udp dport {WIREGUARD_PORTS[0]} counter name {chain}"
    node.netns.run("nft", f"add counter inet weave {chain}; {rule}")


@pytest.mark.parametrize("chain", ["guard", "guard_in", "guard_out"])
def test_datagrams_of_a_peer_leave_the_chain_early(nodes: Cluster, chain: str) -> None:
    a, b = nodes.nodes
    count_at_the_end(a, chain)

    assert reaches(a.pods[0], b.pods[0].ip)

    assert packets_counted(a, chain) == 0


def test_datagram_from_the_underlay_with_the_address_of_a_pod_is_dropped(nodes: Cluster) -> None:
    a, b = nodes.nodes
    assert nodes.outsider.ping(a.underlay, count=1)
    nodes.outsider.run("ip", "address", "add", b.pods[0].ip, "dev", "eth0")
    nodes.outsider.run("ip", "route", "add", a.underlay, "dev", "eth0", "src", b.pods[0].ip)
    before = packets_counted(a, "spoofed")

    with packets.udp_socket(nodes.outsider, WIREGUARD_PORTS[0]) as sender:
        sender.sendto(b"spoofed", (a.underlay, WIREGUARD_PORTS[0]))

    assert packets_counted(a, "spoofed") == before + 1
