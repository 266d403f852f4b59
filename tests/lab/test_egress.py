"""Selected pods leave the cluster with an egress address or not at all, in both families.

n2 has the first addresses. All nodes have `rp_filter=1`.
"""

from __future__ import annotations

import socket

import pytest

from tests.lab import egress_lab
from tests.lab.egress_lab import (
    EGRESS,
    FIRST,
    RANGES,
    SERVER,
    both,
    hold,
    seen_as,
    wait_for_gateways,
)
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def lab():
    with Lab.create(LabSpec("t-egress", 2, RANGES, {"WEAVE_EGRESS": EGRESS})) as made:
        egress_lab.make_strict(made)
        made.start()
        hold(made.node("n2"), FIRST)
        wait_for_gateways(made.node("n1"), ["n2", "n2"])
        yield made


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
    assert tuple(map(in_fragments, [pod, pod], SERVER)) == FIRST
    assert capture.take() == set(FIRST)


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_other_pod_has_the_address_of_its_node(lab, capture, node):
    layout = lab.node(node).layout

    assert both(lab.node(node).add_pod("other")) == (layout.address, layout.address6)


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
