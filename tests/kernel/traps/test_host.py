"""Traps of the host around the data plane: the bridge, masquerade, and foreign chains."""

from __future__ import annotations

import pytest

from tests.kernel.cluster import Cluster, Node
from tests.kernel.traps.talk import assert_all_talk
from weave_router.core import naming

pytestmark = pytest.mark.kernel


# Row: removing an interface's last IPv4 address


def test_routes_survive_removal_of_the_overlay_address(a: Node, b: Node) -> None:
    for device in ("weave", "vxlan-6784"):
        a.netns.run("ip", "addr", "del", "169.254.1.1/32", "dev", device)
    a.netns.run("ip", "addr", "del", f"{a.overlay}/32", "dev", "vxlan-6784")
    assert str(b.block) not in a.netns.run("ip", "route")

    a.reconcile()
    a.netns.run("ip", "addr", "del", f"{a.overlay}/32", "dev", "vxlan-6784")
    assert str(b.block) in a.netns.run("ip", "route")
    assert a.pods[0].ping(b.pods[0].ip)


# Rows: the bridge


def test_bridge_keeps_its_hardware_address(a: Node) -> None:
    a.netns.run("ip", "link", "add", "plain", "type", "bridge")
    for bridge in ("plain", "weave"):
        port = f"port-{bridge}"
        a.netns.run("ip", "link", "add", port, "address", "02:00:00:00:00:01", "type", "veth")
        a.netns.run("ip", "link", "set", port, "master", bridge)

    def hardware_address(bridge: str) -> str:
        (link,) = a.netns.ip_json("link", "show", bridge)
        return str(link["address"])

    assert hardware_address("plain") == "02:00:00:00:00:01"
    assert hardware_address("weave") == naming.GATEWAY_MAC.hex(":")
    for device in ("plain", "port-plain", "port-weave"):
        a.netns.run("ip", "link", "del", device)


def test_bridge_answers_without_a_port(a: Node) -> None:
    (link,) = a.netns.ip_json("link", "show", "weave")
    overlay6 = str(a.inputs.overlay[1]).split("/")[0] if a.inputs.overlay else ""

    assert link["operstate"] == "DOWN"
    assert a.pods[0].ping(a.overlay)
    assert a.pods[0].ping(overlay6)


# Masquerade towards the outside


def test_pods_reach_the_outside_with_the_address_of_the_node(whole: Cluster, a: Node) -> None:
    pod = a.pods[0]
    a.forget_rule("last_nat", "saddr @local4")
    whole.outsider.run("ip", "route", "del", "default")
    assert not pod.ping("10.99.0.200", count=1)

    a.reconcile()
    assert pod.ping("10.99.0.200")
    whole.outsider.run("ip", "route", "add", "default", "via", "10.99.0.254")


# Row: foreign forward chain with policy drop


def test_pods_pass_a_drop_policy_of_iptables_nft(a: Node, b: Node) -> None:
    """Docker sets this policy. iptables can still read its chain with our rule in it."""
    a.netns.run("iptables-nft", "-P", "FORWARD", "DROP")
    assert not a.pods[0].ping(b.pods[0].ip, count=1)

    a.reconcile()
    assert a.pods[0].ping(b.pods[0].ip)
    rules = a.netns.run("iptables-nft", "-S", "FORWARD")
    assert "-m mark --mark 0x100000/0x100000" in rules


def test_rule_for_our_mark_lets_pods_pass_iptables_legacy(a: Node, b: Node) -> None:
    a.netns.run("iptables-legacy", "-P", "FORWARD", "DROP")
    a.reconcile()
    assert not a.pods[0].ping(b.pods[0].ip, count=1)

    mark = ["-m", "mark", "--mark", "0x100000/0x100000", "-j", "ACCEPT"]
    a.netns.run("iptables-legacy", "-I", "FORWARD", *mark)
    a.reconcile()
    assert a.pods[0].ping(b.pods[0].ip)
    a.netns.run("iptables-legacy", "-F")
    a.netns.run("iptables-legacy", "-P", "FORWARD", "ACCEPT")


@pytest.mark.parametrize("family", ["ip", "inet"])
def test_pods_pass_a_foreign_forward_chain_that_drops(a: Node, b: Node, family: str) -> None:
    a.foreign(
        f"table {family} docker {{ chain FORWARD {{ type filter hook forward priority 0; "
        "policy drop; ct state established accept; } ; }"
    )
    assert not a.pods[0].ping(a.pods[1].ip, count=1)

    a.reconcile()
    assert_all_talk(*a.pods, b.pods[0])
    assert a.pods[0].ping("10.99.0.200")

    a.foreign(f"add chain {family} docker FORWARD {{ policy accept; }}")
    a.reconcile()
    assert "weave" not in a.netns.run("nft", "list", "table", family, "docker")


def test_mark_for_foreign_chains_is_cleared(a: Node, b: Node) -> None:
    a.foreign(
        "table ip docker { chain FORWARD { type filter hook forward priority 0; policy drop; } ; "
        "chain seen { type filter hook postrouting priority 200; meta mark != 0 counter; } ; }"
    )
    a.reconcile()
    assert a.pods[0].ping(b.pods[0].ip)

    assert "counter packets 0" in a.netns.run("nft", "list", "chain", "ip", "docker", "seen")
