"""Traps in the neighbour tables: redirects, NDP, unallocated addresses and forged sources."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import PORT
from tests.kernel.namespaces import Netns, join, netns
from tests.kernel.traps.filters import Filters
from tests.kernel.traps.talk import sees
from weave_router.core import naming

pytestmark = pytest.mark.kernel

GATEWAY = "169.254.1.1"


# Row: redirects within a node


def test_redirects_do_not_leave_the_node(a: Node, b: Node) -> None:
    pod = a.pods[0]

    def redirects_arrive() -> bool:
        message = _redirect(pod, b.pods[0])
        with packets.packet_socket(pod.netns, "eth0") as wire:
            with contextlib.suppress(PermissionError):
                packets.send_icmp(a.netns, GATEWAY, pod.ip, message)
            return sees(wire, message)

    a.forget_rule("redirects", "icmp type")
    assert redirects_arrive()

    a.reconcile()
    assert not redirects_arrive()


def test_pods_ignore_redirects(a: Node, b: Node) -> None:
    pod, far = a.pods[0], b.pods[0]
    neighbour = ["10.32.0.99", "lladdr", "0e:00:00:00:00:99", "dev", "eth0", "nud", "permanent"]
    pod.netns.run("ip", "neigh", "replace", *neighbour)
    a.forget_rule("redirects", "icmp type")

    def takes_redirects() -> bool:
        assert pod.ping(far.ip, count=1)
        packets.send_icmp(a.netns, GATEWAY, pod.ip, _redirect(pod, far))
        return "10.32.0.99" in pod.netns.run("ip", "route", "get", far.ip)

    assert not takes_redirects()

    # A namespace starts with the sysctls of the host. One that forwards accepts redirects only
    # if both sysctls allow it.
    scopes = [f"net/ipv4/conf/{scope}/accept_redirects" for scope in ("all", "eth0")]
    for switch in scopes:
        pod.netns.set_sysctl(switch, "1")
    assert takes_redirects()
    for switch in scopes:
        pod.netns.set_sysctl(switch, "0")
    pod.netns.run("ip", "route", "flush", "cache")


def _redirect(pod: Pod, far: Pod) -> bytes:
    """A redirect for an echo reply of the pod. For a reply, the kernel does not check
    whether a socket sent it."""
    reply = packets.ipv4_packet(pod.ip, far.ip, 1, b"\0\0\xff\xff\0\0\0\0")
    return packets.redirect("10.32.0.99", reply)


# Row: gateway fe80::1, DAD, NDP


def test_gateway_is_a_permanent_neighbour(a: Node, b: Node) -> None:
    pod = a.pods[0]
    entry = ("fe80::1", "lladdr", naming.GATEWAY_MAC.hex(":"), "dev", "eth0", "nud", "permanent")
    # As on a kernel that cannot answer for the gateway.
    a.foreign("delete table netdev weave")
    pod.netns.run("ip", "neigh", "del", "fe80::1", "dev", "eth0")
    assert not pod.ping(b.pods[0].ip6, count=1)

    pod.netns.run("ip", "neigh", "replace", *entry)
    assert pod.ping(b.pods[0].ip6, count=1)


def test_pod_is_a_permanent_neighbour_of_the_host(a: Node, b: Node) -> None:
    pod = a.pods[0]
    # A pod need not answer neighbour solicitations. The guard drops their senders anyway.
    a.netns.run("ip", "neigh", "del", pod.ip6, "dev", pod.record.link)
    assert not b.pods[0].ping(pod.ip6, count=1)

    a.reconcile()
    assert b.pods[0].ping(pod.ip6, count=1)


def test_addresses_are_usable_at_once(a: Node) -> None:
    for space, device in ((a.pods[0].netns, "eth0"), (a.netns, "weave"), (a.netns, "vxlan-6784")):
        listed = space.run("ip", "-6", "addr", "show", "dev", device, "scope", "global")
        assert "nodad" in listed
        assert "tentative" not in listed

    a.netns.run("ip", "addr", "add", "fd00:99::1/128", "dev", "weave")
    assert "tentative" in a.netns.run("ip", "-6", "addr", "show", "dev", "weave")


# Row: pod scans unallocated addresses of our range


def test_unallocated_addresses_do_not_fill_the_neighbour_table(a: Node) -> None:
    # Another pod than in the next test, because the kernel sends at most five such
    # errors in a row to one host.
    pod = a.pods[1]
    targets = [f"10.32.7.{number}" for number in range(1, 21)]

    def entries_after_scan() -> int:
        for target in targets:
            packets.send_datagram(pod.netns, target, 9, b"scan")
        return sum(line.startswith("10.32.7.") for line in _neighbours(a))

    a.netns.run("ip", "route", "add", "10.32.7.0/24", "dev", "weave")
    assert entries_after_scan() >= len(targets)

    a.netns.run("ip", "route", "del", "10.32.7.0/24")
    a.netns.run("ip", "neigh", "flush", "dev", "weave")
    assert entries_after_scan() == 0


def test_unallocated_addresses_are_unreachable_at_once(whole: Cluster, a: Node) -> None:
    pod = a.pods[0]
    a.netns.run("ip", "route", "del", "unreachable", "10.32.0.0/12")
    with packets.packet_socket(whole.switch, "p1") as wire:
        packets.send_datagram(pod.netns, "10.32.7.1", 9, b"stray")
        assert sees(wire, b"stray")

    a.reconcile()
    with packets.packet_socket(whole.switch, "p1") as wire:
        output = pod.netns.run("ping", "-n", "-c", "1", "-W", "1", "10.32.7.1", check=False)
        assert "Destination Host Unreachable" in output
        packets.send_datagram(pod.netns, "10.32.7.1", 9, b"stray")
        assert not sees(wire, b"stray")


def _neighbours(node: Node) -> list[str]:
    return node.netns.run("ip", "neigh", "show", "dev", "weave").splitlines()


# Row: spoofed sources, unicast in a broadcast MAC


@pytest.mark.parametrize("lie", ["address", "hardware address"])
def test_pod_cannot_forge_its_source(a: Node, b: Node, filters: Filters, lie: str) -> None:
    liar, neighbour, target = a.pods[0], a.pods[1], b.pods[0]
    source = neighbour.ip if lie == "address" else liar.ip
    mac = b"\x02\0\0\0\0\x66" if lie == "hardware address" else liar.mac
    packet = packets.udp_packet(source, target.ip, PORT, b"lie")

    def believed() -> bool:
        with packets.udp_socket(target.netns, PORT) as listener:
            data = packets.frame(mac, naming.GATEWAY_MAC, packet)
            packets.send_frame(liar.netns, "eth0", data)
            return packets.received(listener) is not None

    a.forget_rule("guard", "goto from_pod")
    a.forget_rule("guard", "goto from_elsewhere")
    # Reverse path filtering also finds a stolen address.
    assert believed() or (lie == "address" and filters.rp_filter)

    a.reconcile()
    assert not believed()


def test_unicast_in_a_broadcast_frame_is_not_delivered(a: Node) -> None:
    source, target = a.pods
    packet = packets.udp_packet(source.ip, target.ip, PORT, b"to all")
    data = packets.frame(source.mac, b"\xff" * 6, packet)
    assert _bridge_delivers_broadcast_unicast()

    with packets.udp_socket(target.netns, PORT) as listener:
        packets.send_frame(source.netns, "eth0", data)
        assert packets.received(listener) is None


def test_stolen_hardware_address_diverts_no_packets(a: Node) -> None:
    thief, victim = a.pods
    packet = packets.udp_packet(thief.ip, a.overlay, PORT, b"mine")
    assert _bridge_learns_stolen_address()

    packets.send_frame(thief.netns, "eth0", packets.frame(victim.mac, naming.GATEWAY_MAC, packet))
    assert a.netns.ping(victim.ip)


def _bridge_delivers_broadcast_unicast() -> bool:
    with _bridged() as (_, left, right), packets.udp_socket(right, PORT) as listener:
        packet = packets.udp_packet("10.1.0.2", "10.1.0.3", PORT, b"to all")
        packets.send_frame(left, "eth0", packets.frame(b"\x02\0\0\0\0\x02", b"\xff" * 6, packet))
        return packets.received(listener) is not None


def _bridge_learns_stolen_address() -> bool:
    with _bridged() as (node, left, right):
        assert node.ping("10.1.0.3", count=1)
        (link,) = right.ip_json("link", "show", "eth0")
        stolen = bytes.fromhex(link["address"].replace(":", ""))
        packet = packets.udp_packet("10.1.0.2", "10.1.0.1", PORT, b"mine")
        packets.send_frame(left, "eth0", packets.frame(stolen, b"\xff" * 6, packet))
        with packets.packet_socket(right, "eth0") as listener:
            packets.send_datagram(node, "10.1.0.3", PORT, b"for the victim")
            return not sees(listener, b"for the victim")


@contextlib.contextmanager
def _bridged() -> Iterator[tuple[Netns, Netns, Netns]]:
    """The rejected design: pods as ports of one learning bridge."""
    with netns("bridged") as node, netns("left") as left, netns("right") as right:
        node.run("ip", "link", "add", "br0", "type", "bridge")
        node.run("ip", "link", "set", "br0", "up")
        node.run("ip", "addr", "add", "10.1.0.1/24", "dev", "br0")
        node.set_sysctl("net/ipv4/ip_forward", "1")
        for pod, number in ((left, 2), (right, 3)):
            join(node, pod, f"port{number}", "eth0")
            node.run("ip", "link", "set", f"port{number}", "master", "br0")
            pod.run("ip", "addr", "add", f"10.1.0.{number}/24", "dev", "eth0")
            pod.run("ip", "route", "add", "default", "via", "10.1.0.1")
        yield node, left, right
