"""Traps of the tunnels: relays, path MTU, and packets that do not come from a peer."""

from __future__ import annotations

import json

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, cluster, relay
from tests.kernel.forgeries import PORT, arrives_by_tunnel, dnat
from tests.kernel.traps.filters import Filters
from tests.kernel.traps.talk import assert_all_talk, sees
from weave_model.prefix import Prefix
from weave_router.core.changes.diff import Add
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import FdbEntry

pytestmark = pytest.mark.kernel

SERVICE = "10.96.0.10"
NODE_PORT = 30080


def test_pods_of_all_nodes_talk(a: Node, b: Node) -> None:
    assert_all_talk(*a.pods, b.pods[0])


# Rows: relay, asymmetric relay, loops


def test_relay_forwards_packets(a: Node, b: Node, c: Node) -> None:
    a.route(c, relay(b))
    c.route(a, relay(b))
    near, far = a.pods[0], c.pods[0]
    b.netns.set_sysctl("net/ipv4/ip_forward", "0")
    assert not near.ping(far.ip, count=1)

    b.reconcile()
    assert "ttl=61" in near.netns.run("ping", "-n", "-c", "1", "-W", "1", far.ip)
    assert near.ping(far.ip6)
    assert packets.can_talk_tcp(near.netns, far.netns, far.ip)


def test_tcp_works_through_an_asymmetric_relay(a: Node, b: Node, c: Node) -> None:
    a.route(c, relay(b))
    b.foreign(
        "table inet kube { chain forward { type filter hook forward priority 0; "
        "ct state invalid drop; } ; }"
    )
    near, far = a.pods[0], c.pods[0]
    b.forget_rule("transit", "notrack")
    assert near.ping(far.ip)
    assert not packets.can_talk_tcp(near.netns, far.netns, far.ip)

    b.reconcile()
    assert packets.can_talk_tcp(near.netns, far.netns, far.ip)
    assert packets.can_talk_tcp(near.netns, far.netns, far.ip6)


def test_routing_loop_ends_after_one_round(whole: Cluster, a: Node, b: Node, c: Node) -> None:
    d = whole.nodes[3]
    d.route(c, relay(a))
    a.route(c, relay(b))
    b.route(c, relay(a))

    a.foreign(
        "table inet count { counter passes { } ; chain in { type filter hook prerouting "
        'priority -450; iifname "vxlan-6784" udp dport 9 counter name passes; } ; }'
    )

    def looped() -> int:
        before = _passes(a)
        packets.send_datagram(d.pods[0].netns, c.pods[0].ip, 9, b"round and round")
        return _passes(a) - before

    for node in (a, b):
        node.forget_rule("transit", "reject")
    assert looped() > 10

    for node in (a, b):
        node.reconcile()
    assert looped() == 1
    for far in (c.pods[0].ip, c.pods[0].ip6):
        output = d.pods[0].netns.run("ping", "-n", "-c", "1", "-W", "1", far, check=False)
        assert "unreachable" in output.lower()


def _passes(node: Node) -> int:
    listing = json.loads(node.netns.run("nft", "-j", "list", "counters", "table", "inet", "count"))
    (count,) = [entry["counter"]["packets"] for entry in listing["nftables"] if "counter" in entry]
    assert isinstance(count, int)
    return count


# Row: route MTU to a peer


def test_lower_route_mtu_is_reported_from_the_overlay_address(a: Node, b: Node) -> None:
    pod = a.pods[0]
    a.route(b, Path(PathKind.VXLAN, mtu=1300))
    ping = ["ping", "-n", "-c", "1", "-W", "1", "-M", "do", "-s", "1350", b.pods[0].ip]
    told = f"From {a.overlay} icmp_seq=1 Frag needed and DF set (mtu = 1300)"

    route = ["dev", pod.record.link, "proto", "84", "scope", "link"]
    a.netns.run("ip", "route", "replace", f"{pod.ip}/32", *route)
    assert told not in pod.netns.run(*ping, check=False)

    a.reconcile()
    pod.netns.run("ip", "route", "flush", "cache")
    assert told in pod.netns.run(*ping, check=False)
    assert "mtu 1300" in pod.netns.run("ip", "route", "get", b.pods[0].ip)
    pod.netns.run("ip", "route", "flush", "cache")


# Row: v4 VXLAN device, v6 peer


def test_ipv6_underlay_uses_its_own_device(a: Node, filters: Filters) -> None:
    entry = FdbEntry("vxlan-6784", b"\x02\0\0\0\0\x77", Prefix.parse("fd99::2"))
    failed = a.netns.call(lambda: a.kernel.apply([Add(entry)]))
    assert "Address family not supported" in failed[0].reason

    rp_filter, bridge_nf = filters.rp_filter, filters.bridge_nf
    with cluster(2, pods=1, rp_filter=rp_filter, bridge_nf=bridge_nf, underlay6=True) as six:
        left, right = six.nodes
        assert_all_talk(left.pods[0], right.pods[0])
        assert left.netns.ping(right.pods[0].ip)


# Row: VXLAN packets of unknown hosts


def test_tunnel_accepts_packets_only_from_peers(whole: Cluster, a: Node, b: Node) -> None:
    def decapsulated() -> bool:
        return arrives_by_tunnel(a, whole.outsider, str(b.pods[0].ip))

    a.forget_rule("mesh_in", "udp dport 6784 drop")
    assert decapsulated()

    a.reconcile()
    assert not decapsulated()


def test_pods_cannot_send_into_the_tunnel_of_another_node(a: Node, b: Node) -> None:
    """The node masquerades the pod's packet, so its source is a valid peer."""

    def decapsulated() -> bool:
        return arrives_by_tunnel(b, a.pods[0].netns, a.pods[1].ip)

    a.forget_rule("guard_fwd", "jump mesh_fwd")
    a.forget_rule("new_out", "daddr @peers4 goto mesh_ports")
    a.forget_rule("new_out", "ip ttl > 30 udp dport")
    a.forget_rule("new_out", "udp dport 6783-6784 drop")
    assert decapsulated()

    a.reconcile()
    assert not decapsulated()


def test_pods_cannot_send_into_the_tunnel_of_their_own_node(a: Node, b: Node) -> None:
    def decapsulated() -> bool:
        return arrives_by_tunnel(a, a.pods[0].netns, b.pods[0].ip)

    a.forget_rule("mesh_in", "goto mesh_ports")
    a.forget_rule("mesh_in", "udp dport 6784 drop")
    assert decapsulated()

    a.reconcile()
    assert not decapsulated()


@pytest.mark.parametrize("port", [6783, 6784, 6785, 6786])
def test_pods_cannot_reach_mesh_ports_of_peers_through_a_service(
    a: Node, b: Node, port: int
) -> None:
    """The guard checks packets after DNAT, so a Service cannot bypass it."""
    a.foreign(dnat(f"{b.underlay}:{port}", "prerouting", f"udp dport {NODE_PORT}"))

    def arrives() -> bool:
        with packets.packet_socket(b.netns, "eth0") as wire:
            packets.send_datagram(a.pods[0].netns, b.underlay, NODE_PORT, b"hidden words")
            return sees(wire, b"hidden words")

    for words in ("goto mesh_ports", "udp dport 6783-6784 drop"):
        a.forget_rule("new_out", words)
    assert arrives()

    a.reconcile()
    assert not arrives()


@pytest.mark.parametrize("claimed", ["own pod", "outside"])
def test_tunnel_accepts_only_sources_from_remote_blocks(
    a: Node, b: Node, filters: Filters, claimed: str
) -> None:
    source = a.pods[1].ip if claimed == "own pod" else "192.0.2.1"

    def believed() -> bool:
        return arrives_by_tunnel(a, b.netns, source)

    a.forget_rule("from_tunnel", "saddr != @remote")
    # Strict filtering also finds this packet. Loose filtering accepts it, except that it has no
    # route to the outside source here.
    assert believed() or filters.rp_filter == 1

    a.reconcile()
    assert not believed()


# Outer packets of the tunnel: each connection would need its own entry in connection tracking


def test_outer_packets_of_the_tunnel_are_not_tracked(a: Node, b: Node) -> None:
    near, far = a.pods[0], b.pods[0]
    a.foreign(
        "table inet count { counter passes { } ; "
        "chain in { type filter hook prerouting priority -100; "
        "udp dport 6784 ct state != untracked counter name passes; } ; "
        "chain out { type filter hook output priority 0; "
        "udp dport 6784 ct state != untracked counter name passes; } ; }"
    )

    def tracked() -> int:
        before = _passes(a)
        assert near.ping(far.ip, count=1)
        return _passes(a) - before

    for chain in ("guard", "guard_out"):
        a.forget_rule(chain, "notrack")
        assert tracked() == 1
        a.reconcile()
    assert tracked() == 0


def test_service_can_use_the_port_of_the_tunnel(a: Node) -> None:
    """Only packets to a peer itself are untracked, and so not translated."""
    pod = a.pods[0]
    a.foreign(dnat(f"{pod.ip}:{PORT}", "output", f"ip daddr {SERVICE} udp dport 6784"))

    with packets.udp_socket(pod.netns, PORT) as listener:
        packets.send_datagram(a.netns, SERVICE, 6784, b"hello")
        assert packets.received(listener) is not None
