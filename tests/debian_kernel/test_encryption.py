"""Packets of pods between nodes are encrypted, and no clear one passes the underlay."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.debian_kernel.encrypted_nodes import (
    arrange,
    encrypt,
    encrypted,
    exchange_keys,
    mtu,
    rotate_keys,
    set_mode,
    tunnels_of,
)
from tests.debian_kernel.pings import pinging, reaches
from tests.debian_kernel.tcp_paths import leave_tcp, take_tcp, tcp_path
from tests.debian_kernel.underlay import ALL_UDP, count, counted, firewall
from tests.kernel.cluster import Cluster, cluster
from tests.kernel.test_clear_routes import LOSSES, add_default_routes, leaked_frames
from tests.kernel.test_quoted_plaintext import host_firewall, readable_frames
from tests.waiting import wait_until
from weave_model.prefix import format_address
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.testing.paths import with_wireguard

pytestmark = [pytest.mark.kernel_wireguard, pytest.mark.timeout(600)]

IPV4_AND_ICMP_BYTES = 28


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def made(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Two nodes with an underlay of either family."""
    with cluster(2, pods=1, underlay6=request.param) as nodes:
        add_default_routes(nodes)
        yield nodes


@pytest.fixture
def nodes(made: Cluster) -> Iterator[Cluster]:
    """Two nodes that know each other's key and send unencrypted packets."""
    for node in made.nodes:
        node.options(wireguards=(naming.wireguard(0),))
        set_mode(node, Mode.PERMISSIVE)
    exchange_keys(made)
    with counted(made.switch):
        yield made
    for node in made.nodes:
        set_mode(node, Mode.OFF)
        node.inputs = with_wireguard(node.inputs, {})
        node.reconcile()


def test_packets_are_encrypted_in_both_families(nodes: Cluster) -> None:
    a, b = nodes.nodes
    (pod,), (target,) = a.pods, b.pods
    assert reaches(pod, target.ip)
    assert count(nodes.switch, "clear") >= 2
    before = count(nodes.switch, "clear")

    encrypt(a, b)
    encrypt(b, a)

    largest = str(mtu(a) - IPV4_AND_ICMP_BYTES)
    assert reaches(pod, target.ip, "-s", largest, "-M", "do")
    assert reaches(pod, target.ip6)
    for address in b.inputs.overlay or ():
        assert reaches(pod, format_address(address.family, address.address))
    assert count(nodes.switch, "clear") == before
    assert count(nodes.switch, "encrypted") >= 6


def test_no_packet_is_lost_when_one_node_changes_before_the_other(nodes: Cluster) -> None:
    a, b = nodes.nodes

    with pinging(a.pods[0], b.pods[0]) as stop:
        for _ in range(2):
            for near, far in ((a, [b]), (b, [a]), (a, []), (b, [])):
                encrypt(near, *far)
                # A change can take less time than the pause between two pings.
                is_clear = not (encrypted(a) or encrypted(b))
                _wait_for_packets(nodes, "clear" if is_clear else "encrypted")
        pings = stop()

    assert (pings.lost, pings.sent > 0) == (0, True), pings


def _wait_for_packets(nodes: Cluster, kind: str) -> None:
    # The two packets of a handshake count as encrypted, too.
    enough = count(nodes.switch, kind) + 3
    wait_until(lambda: count(nodes.switch, kind) >= enough, state=lambda: f"{kind} packets")


def test_no_packet_is_lost_while_the_keys_change(nodes: Cluster) -> None:
    a, b = nodes.nodes
    for node, other in ((a, b), (b, a)):
        encrypt(node, other)
    assert reaches(a.pods[0], b.pods[0].ip)
    before = count(nodes.switch, "clear")

    with pinging(a.pods[0], b.pods[0]) as stop:
        # The devices use two ports in turn.
        for _ in range(2):
            rotate_keys(nodes)
        pings = stop()

    assert (pings.lost, pings.sent > 0) == (0, True), pings
    assert a.inputs.options.wireguards == (naming.wireguard(2),)
    assert count(nodes.switch, "clear") == before


def test_strict_nodes_let_no_unencrypted_packet_pass(nodes: Cluster) -> None:
    a, b = nodes.nodes
    (pod,), (target,) = a.pods, b.pods
    for node, other in ((a, b), (b, a)):
        set_mode(node, Mode.ON)
        encrypt(node, other)
    assert reaches(pod, target.ip)
    before = count(nodes.switch, "clear")

    a.netns.run("ip", "link", "del", "weave-wg")
    assert not pod.ping(target.ip)
    assert not target.ping(pod.ip)

    a.reconcile()
    exchange_keys(nodes)
    assert reaches(pod, target.ip)
    assert count(nodes.switch, "clear") == before


def test_strict_node_drops_unencrypted_packets(nodes: Cluster) -> None:
    a, b = nodes.nodes
    set_mode(b, Mode.ON)
    encrypt(b, a)

    assert not a.pods[0].ping(b.pods[0].ip)

    encrypt(a, b)
    assert reaches(a.pods[0], b.pods[0].ip)


def test_rules_hold_unencrypted_packets_back_when_entries_are_wrong(nodes: Cluster) -> None:
    a, b = nodes.nodes
    for node, other in ((a, b), (b, a)):
        set_mode(node, Mode.ON)
        encrypt(node, other)
    before = count(nodes.switch, "clear")

    a.inputs = with_wireguard(a.inputs, {})
    a.reconcile()
    assert not a.pods[0].ping(b.pods[0].ip)
    a.netns.run("ip", "route", "replace", str(b.block), "via", b.underlay, "dev", "eth0")
    assert not a.pods[0].ping(b.pods[0].ip)
    a.netns.run("ip", "route", "del", str(b.block))

    assert count(nodes.switch, "clear") == before


def test_entries_hold_unencrypted_packets_back_when_the_rules_are_gone(nodes: Cluster) -> None:
    """Another firewall may remove all rules, even while the device is missing."""
    a, b = nodes.nodes
    pod, target = a.pods[0], b.pods[0]
    for node, other in ((a, b), (b, a)):
        set_mode(node, Mode.ON)
        encrypt(node, other)
    before = count(nodes.switch, "clear")

    a.netns.run("nft", "flush", "ruleset")
    assert reaches(pod, target.ip)
    a.netns.run("ip", "link", "del", "weave-wg")
    assert not pod.ping(target.ip)
    assert not pod.ping(target.ip6)

    a.reconcile()
    exchange_keys(nodes)
    assert reaches(pod, target.ip)
    assert count(nodes.switch, "clear") == before


def test_no_packet_takes_the_default_route_when_routes_and_rules_are_gone(nodes: Cluster) -> None:
    a, b = nodes.nodes
    for node, other in ((a, b), (b, a)):
        set_mode(node, Mode.ON)
        encrypt(node, other)

    for loss in LOSSES.values():
        assert leaked_frames(nodes, loss) == [], loss
        nodes.reconcile()


def test_packets_take_the_spare_port_when_a_firewall_blocks_the_others(nodes: Cluster) -> None:
    a, b = nodes.nodes
    encrypt(a, b)
    encrypt(b, a)
    assert reaches(a.pods[0], b.pods[0].ip)
    before = count(nodes.switch, "clear")
    with firewall(nodes.switch):
        assert not a.pods[0].ping(b.pods[0].ip)

        silent = [replace(tunnel, is_silent=True) for tunnel in tunnels_of(nodes)[a.name]]
        arrange(a, silent)

        assert reaches(a.pods[0], b.pods[0].ip)
        assert reaches(b.pods[0], a.pods[0].ip6)
    assert count(nodes.switch, "clear") == before


def test_packets_take_tcp_when_a_firewall_blocks_all_udp(nodes: Cluster) -> None:
    a, b = nodes.nodes
    encrypt(a, b)
    encrypt(b, a)
    assert reaches(a.pods[0], b.pods[0].ip)
    (tunnel,) = tunnels_of(nodes)[a.name]
    before = count(nodes.switch, "clear")
    with firewall(nodes.switch, ALL_UDP), tcp_path(a, b) as port:
        assert not a.pods[0].ping(b.pods[0].ip)

        take_tcp(a, tunnel, port)

        assert reaches(a.pods[0], b.pods[0].ip)
        assert reaches(b.pods[0], a.pods[0].ip6)
    leave_tcp(a, tunnel)
    # The other node has heard from this one at its new place.
    assert reaches(b.pods[0], a.pods[0].ip)
    assert count(nodes.switch, "clear") == before


def test_host_firewall_does_not_quote_a_decrypted_packet(nodes: Cluster) -> None:
    a, b = nodes.nodes
    encrypt(a, b)
    encrypt(b, a)

    assert readable_frames(nodes, host_firewall) == []
