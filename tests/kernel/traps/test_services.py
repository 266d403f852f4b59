"""Traps on the way to a pod through a Service or a NodePort, and from the host."""

from __future__ import annotations

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import PORT, dnat
from tests.kernel.namespaces import Netns, join, netns
from tests.kernel.traps.filters import Filters
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel

SERVICE = "10.96.0.10"
NODE_PORT = 30080


# Row: Service -> pod on the same node, hairpin


def test_service_reaches_a_pod_of_the_same_node(a: Node, filters: Filters) -> None:
    p0, p1 = a.pods
    if filters.bridge_nf:
        assert not _isolated_bridge_ports_reach_a_service(filters)
    a.foreign(dnat(p1.ip, "prerouting", f"ip daddr {SERVICE}"))

    assert p0.ping(SERVICE)


def test_pod_reaches_itself_through_its_service(a: Node) -> None:
    p0 = a.pods[0]
    masquerade = f"ip saddr {p0.ip} ip daddr {p0.ip} masquerade"
    a.foreign(dnat(p0.ip, "prerouting", f"ip daddr {SERVICE}", masquerade=masquerade))

    assert p0.ping(SERVICE)


def _isolated_bridge_ports_reach_a_service(filters: Filters) -> bool:
    """The rejected design: pods as isolated ports of one bridge."""
    with netns("bridged") as node, netns("left") as left, netns("right") as right:
        node.run("ip", "link", "add", "br0", "type", "bridge")
        node.run("ip", "link", "set", "br0", "up")
        node.run("ip", "addr", "add", "10.1.0.1/24", "dev", "br0")
        for path in ("net/ipv4/ip_forward", "net/bridge/bridge-nf-call-iptables"):
            node.set_sysctl(path, "1")
        node.set_sysctl("net/ipv4/conf/all/rp_filter", str(filters.rp_filter))
        for pod, number in ((left, 2), (right, 3)):
            join(node, pod, f"port{number}", "eth0")
            node.run("ip", "link", "set", f"port{number}", "master", "br0")
            node.run("bridge", "link", "set", "dev", f"port{number}", "isolated", "on")
            pod.run("ip", "addr", "add", f"10.1.0.{number}/24", "dev", "eth0")
            pod.run("ip", "route", "add", "default", "via", "10.1.0.1")
        node.run("nft", dnat("10.1.0.3", "prerouting", f"ip daddr {SERVICE}"))
        return left.ping(SERVICE)


# Rows: host -> remote pod, host -> ClusterIP -> remote pod


def test_host_reaches_remote_pods_from_its_overlay_address(a: Node, b: Node) -> None:
    pod = b.pods[0]
    a.forget_rule("last_nat", "oifname")
    block = str(b.block)
    a.netns.run("ip", "addr", "del", f"{a.overlay}/32", "dev", "vxlan-6784")
    gateway = ["via", b.underlay, "dev", "vxlan-6784", "onlink", "proto", "84"]
    a.netns.run("ip", "route", "replace", block, *gateway, "src", a.underlay)
    assert not a.netns.ping(pod.ip, count=1)

    a.reconcile()
    assert a.netns.ping(pod.ip)
    assert f"src {a.overlay}" in a.netns.run("ip", "route", "get", pod.ip)


def test_host_reaches_remote_pods_through_a_service(a: Node, b: Node) -> None:
    a.foreign(dnat(b.pods[0].ip, "output", f"ip daddr {SERVICE}"))
    a.forget_rule("last_nat", "oifname")
    assert not a.netns.ping(SERVICE, count=1)

    a.reconcile()
    assert a.netns.ping(SERVICE)


# Row: NodePort -> remote pod, NodePort Local -> own pod


def test_node_port_reaches_a_remote_pod(whole: Cluster, a: Node, b: Node) -> None:
    match, masquerade = f"udp dport {NODE_PORT}", f"udp dport {PORT} masquerade"
    rules = dnat(f"{b.pods[0].ip}:{PORT}", "prerouting", match, masquerade=masquerade)
    a.foreign(rules)
    a.netns.run("ip", "addr", "del", f"{a.overlay}/32", "dev", "vxlan-6784")
    assert not _node_port_answers(whole.outsider, a, b.pods[0])

    a.reconcile()
    assert _node_port_answers(whole.outsider, a, b.pods[0])


def _node_port_answers(client: Netns, node: Node, pod: Pod) -> bool:
    with packets.udp_socket(client) as near, packets.udp_socket(pod.netns, PORT) as far:
        near.sendto(b"hello", (node.underlay, NODE_PORT))
        got = packets.received(far)
        if got is None:
            return False
        far.sendto(b"world", got[1])
        return packets.received(near) is not None


def test_local_node_port_keeps_the_client_address(whole: Cluster, a: Node) -> None:
    pod = a.pods[0]
    a.foreign(dnat(f"{pod.ip}:{PORT}", "prerouting", f"udp dport {NODE_PORT}"))

    def seen() -> str:
        with packets.udp_socket(pod.netns, PORT) as listener:
            packets.send_datagram(whole.outsider, a.underlay, NODE_PORT, b"hello")
            got = packets.received(listener)
            assert got is not None
            return got[1][0]

    a.options(settings=Settings(no_masq_local=False))
    assert seen() != "10.99.0.200"

    a.options(settings=Settings())
    assert seen() == "10.99.0.200"
