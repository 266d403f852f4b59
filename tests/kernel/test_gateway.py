"""The kernel answers for the gateway. This cluster has no running service."""

from __future__ import annotations

import pytest

from tests.kernel import packets
from tests.kernel.namespaces import join, netns
from tests.kernel.traps.talk import assert_all_talk
from weave_router.core import naming

pytestmark = pytest.mark.kernel

MAC = naming.GATEWAY_MAC.hex(":")


def forget_gateway(pod):
    pod.netns.run("ip", "neigh", "flush", "dev", "eth0", "nud", "all")


def test_guest_behind_a_bridge_in_the_pod_has_a_network(b, c):
    pod, far = c.pods[0], b.pods[0]
    with netns("guest") as guest:
        join(guest, pod.netns, "eth0", "tap")
        bridge = """ip addr flush dev eth0; ip link set eth0 address 02:00:00:00:00:09
            ip link add br0 up type bridge
            ip link set eth0 master br0; ip link set tap master br0"""
        pod.netns.run("sh", "-ec", bridge)
        stack = f"""ip link set eth0 address {pod.mac.hex(":")} mtu 1450
            ip addr add {pod.ip} dev eth0; ip route add default via 169.254.1.1 dev eth0 onlink
            ip addr add {pod.ip6} dev eth0 nodad; ip route add default via fe80::1 dev eth0"""
        guest.run("sh", "-ec", stack)

        for own, other in ((pod.ip, far.ip), (pod.ip6, far.ip6)):
            assert packets.can_talk_tcp(guest, far.netns, other)
            assert packets.can_talk_tcp(far.netns, guest, own)
        assert f"{MAC} router REACHABLE" in guest.run("ip", "neigh", "show", "fe80::1")


@pytest.mark.parametrize("damage", ["delete table", "flush table"])
def test_pod_without_answers_gets_them_as_after_an_upgrade(a, b, damage):
    a.foreign(f"add table netdev weave; {damage} netdev weave")
    forget_gateway(a.pods[0])

    a.reconcile()

    assert_all_talk(a.pods[0], b.pods[0])


def test_round_without_a_fault_changes_no_rule(a):
    before = a.netns.run("nft", "-as", "list table netdev weave")

    a.reconcile()

    assert a.netns.run("nft", "-as", "list table netdev weave") == before


def test_only_the_gateway_is_answered_and_the_node_learns_no_neighbour(a):
    pod = a.pods[1]
    shown = ["ip", "neigh", "show", "dev", pod.record.link, "nud", "all"]
    before = a.netns.run(*shown)

    with packets.packet_socket(pod.netns, "eth0") as wire:
        for number in range(1, 11):
            for target in ("169.254.1.1", a.underlay):
                wire.send(packets.arp_request(pod.mac, f"11.0.0.{number}", target))
            for target in ("fe80::1", "fe80::2"):
                asked = packets.solicitation(f"fe80::5:{number}", target, pod.mac)
                wire.send(packets.frame(pod.mac, naming.GATEWAY_MAC, asked))
        answers = [f for f in packets.frames(wire) if f[:12] == pod.mac + naming.GATEWAY_MAC]

    assert len(answers) == 20
    assert a.netns.run(*shown) == before


def test_chain_of_a_pod_leaves_with_it(whole):
    node = whole.nodes[3]
    gone, stays = (pod.record.link for pod in node.pods)

    node.netns.call(lambda: node.kernel.detach(gone))

    listed = node.netns.run("nft", "list table netdev weave")
    assert (gone in listed, stays in listed) == (False, True)
