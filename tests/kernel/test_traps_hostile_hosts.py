"""Attacks of a host on the underlay against pods: it sends plain packets,
or VXLAN packets as a peer.

Each test shows that the attack fails, removes the guard, and shows that the attack succeeds.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import PORT, dnat
from tests.kernel.namespaces import Netns
from weave_model.prefix import Family, format_address
from weave_router.core import naming
from weave_router.core.planner.peer_path import Path, PathKind

pytestmark = pytest.mark.kernel

FAMILIES = [Family.IPV4, Family.IPV6]
FLOOD = 40
TUNNEL = naming.VXLAN[Family.IPV4]
STRANGER = b"\x02\0\0\0\0\x55"


def address(pod: Pod, family: Family) -> str:
    """A pod's address of this family."""
    return pod.ip if family is Family.IPV4 else pod.ip6


def hardware_address(space: Netns, device: str) -> bytes:
    """The hardware address of a device."""
    (link,) = space.ip_json("link", "show", device)
    return bytes.fromhex(link["address"].replace(":", ""))


def datagram(source: str, destination: str, port: int = PORT) -> bytes:
    """A UDP packet with any source address."""
    make = packets.udp6_packet if ":" in source else packets.udp_packet
    return make(source, destination, port, b"forged")


def arrives(target: Netns, port: int, family: Family, send: Callable[[], None]) -> bool:
    """Whether a datagram arrives at this port."""
    sockets = packets.family_of("::" if family is Family.IPV6 else "")
    with packets.udp_socket(target, port, sockets) as listener:
        send()
        return packets.received(listener) is not None


# Plain packets


@pytest.mark.parametrize("family", FAMILIES, ids=str)
@pytest.mark.parametrize("place", ["other node", "same node"])
def test_host_cannot_forge_the_source_of_a_pod(
    whole: Cluster, a: Node, b: Node, family: Family, place: str
) -> None:
    victim = a.pods[0]
    source = b.pods[0] if place == "other node" else a.pods[1]
    packet = datagram(address(source, family), address(victim, family))
    forged = packets.frame(STRANGER, hardware_address(a.netns, "eth0"), packet)

    def believed() -> bool:
        return arrives(
            victim.netns,
            PORT,
            family,
            lambda: packets.send_frame(whole.outsider, "eth0", forged),
        )

    assert not believed()

    a.forget_rule("from_elsewhere", "drop")
    assert believed()


def test_host_cannot_forge_the_source_of_a_pod_towards_a_service(
    whole: Cluster, a: Node, b: Node
) -> None:
    """The translation comes after the guard, so the guard must not check the destination."""
    victim = a.pods[0]
    a.foreign(dnat(f"{victim.ip}:{PORT}", "prerouting", "udp dport 30080"))
    packet = datagram(b.pods[0].ip, a.underlay, 30080)
    forged = packets.frame(STRANGER, hardware_address(a.netns, "eth0"), packet)

    def believed() -> bool:
        return arrives(
            victim.netns,
            PORT,
            Family.IPV4,
            lambda: packets.send_frame(whole.outsider, "eth0", forged),
        )

    assert not believed()

    a.forget_rule("from_elsewhere", "drop")
    assert believed()


@pytest.mark.parametrize("family", FAMILIES, ids=str)
def test_node_does_not_relay_forged_packets_of_a_host(
    whole: Cluster, a: Node, b: Node, c: Node, family: Family
) -> None:
    victim = b.pods[0]
    packet = datagram(address(c.pods[0], family), address(victim, family))
    forged = packets.frame(STRANGER, hardware_address(a.netns, "eth0"), packet)

    def believed() -> bool:
        return arrives(
            victim.netns,
            PORT,
            family,
            lambda: packets.send_frame(whole.outsider, "eth0", forged),
        )

    assert not believed()

    a.forget_rule("from_elsewhere", "drop")
    assert believed()


def test_host_network_inside_the_range_can_send(whole: Cluster, a: Node) -> None:
    """A bridge of Docker that existed before is such a network."""
    with a.planted(a.pods[0], "docker0", 0):
        a.netns.run("ip", "addr", "add", "10.47.0.1/24", "dev", "docker0")
        a.pods[0].netns.run("ip", "addr", "add", "10.47.0.2/24", "dev", "docker00")

        assert a.netns.ping("10.47.0.2")

        a.pods[0].netns.run("ip", "addr", "del", "10.47.0.2/24", "dev", "docker00")


# VXLAN with the address of a peer


def tunnel_frame(a: Node, packet: bytes) -> bytes:
    """The payload of a peer's tunnel packet."""
    return packets.vxlan(packets.frame(STRANGER, naming.tunnel_mac(a.name), packet))


@pytest.mark.parametrize("family", FAMILIES, ids=str)
def test_tunnel_delivers_only_to_pods(whole: Cluster, a: Node, b: Node, family: Family) -> None:
    outside = "10.99.0.200" if family is Family.IPV4 else "fd99::200"
    forged = tunnel_frame(a, datagram(address(b.pods[0], family), outside))
    assert a.netns.ping(outside)

    def forwarded() -> bool:
        def send() -> None:
            with packets.udp_socket(b.netns) as peer:
                peer.sendto(forged, (a.underlay, 6784))

        return arrives(whole.outsider, PORT, family, send)

    assert not forwarded()

    a.forget_rule("from_tunnel", f"daddr != @local{family}")
    assert forwarded()


def test_probes_of_unknown_hosts_do_not_fill_the_neighbour_table(a: Node, b: Node) -> None:
    own = naming.tunnel_link_local(a.name)
    target = format_address(own.family, own.address)

    def new_entries() -> int:
        before = neighbours(a)
        with packets.udp_socket(b.netns) as peer:
            for number in range(1, FLOOD + 1):
                probe = packets.echo6_request(f"fe80::bad:{number:x}", target)
                peer.sendto(tunnel_frame(a, probe), (a.underlay, 6784))
        return neighbours(a) - before

    assert new_entries() == 0

    a.forget_rule("from_tunnel", "ends6")
    a.forget_rule("from_tunnel", "drop")
    assert new_entries() >= FLOOD


def test_solicitations_from_a_tunnel_do_not_fill_the_neighbour_table(a: Node, b: Node) -> None:
    assert a.inputs.overlay is not None
    own = a.inputs.overlay[1]
    target = format_address(own.family, own.address)
    block = format_address(Family.IPV6, b.pods[0].record.attachment.addresses[1].address + 0x1000)

    def new_entries() -> int:
        before = neighbours(a)
        with packets.udp_socket(b.netns) as peer:
            for number in range(1, FLOOD + 1):
                asked = packets.solicitation(f"{block[:-4]}{number:04x}", target, STRANGER)
                peer.sendto(tunnel_frame(a, asked), (a.underlay, 6784))
        return neighbours(a) - before

    assert new_entries() == 0

    a.forget_rule("guard_in", "nd-")
    assert new_entries() >= FLOOD


def neighbours(node: Node) -> int:
    """The number of entries for the tunnel in the neighbour tables."""
    return len(node.netns.run("ip", "neigh", "show", "dev", TUNNEL, "nud", "all").splitlines())


# Allowed packets


def test_peers_can_send_without_a_tunnel_when_both_allow_it(a: Node, b: Node) -> None:
    """Each node decides by its own probes, so one node may start earlier than the other."""
    b.route(a, Path(PathKind.DIRECT, link="eth0"))
    assert not b.pods[0].ping(a.pods[0].ip)

    a.expect_direct(b.name)
    assert b.pods[0].ping(a.pods[0].ip)
