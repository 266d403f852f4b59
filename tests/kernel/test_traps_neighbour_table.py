"""A pod with default privileges tries to fill the neighbour table of its node.

Each test shows that the attack fails, removes the guard, and shows that the attack succeeds.

The whole machine shares the tables of the kernel, so the tests count entries and fill no table.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node
from tests.kernel.forgeries import PORT
from tests.kernel.namespaces import Netns
from tests.waiting import wait_until
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.settings import Settings
from weave_router.features.limits.core import rules as limits

pytestmark = pytest.mark.kernel


FLOOD = 40


TUNNEL = naming.VXLAN[Family.IPV4]


def neighbours(space: Netns, device: str) -> int:
    """The number of entries for a device in the neighbour tables."""
    listed = space.run("ip", "neigh", "show", "dev", device, "nud", "all")
    # The kernel can always remove those of multicast addresses.
    return sum(not line.startswith("ff02:") for line in listed.splitlines())


def test_arp_requests_of_a_pod_do_not_fill_the_neighbour_table(a: Node) -> None:
    pod = a.pods[0]
    device = pod.record.link

    def entries_after_flood() -> int:
        with packets.packet_socket(pod.netns, "eth0") as wire:
            for number in range(FLOOD):
                wire.send(packets.arp_request(pod.mac, f"11.0.0.{number}", a.underlay))
        return neighbours(a.netns, device)

    before = neighbours(a.netns, device)
    a.netns.run("ip", "link", "set", device, "arp", "on")
    assert entries_after_flood() >= FLOOD

    a.reconcile()
    assert neighbours(a.netns, device) == before
    assert entries_after_flood() == before


def test_arp_requests_from_a_tunnel_do_not_fill_the_neighbour_table(a: Node, b: Node) -> None:
    def entries_after_flood() -> int:
        with packets.udp_socket(b.netns) as peer:
            for number in range(FLOOD):
                asked = packets.arp_request(b"\x02\0\0\0\0\x55", f"11.0.0.{number}", a.overlay)
                peer.sendto(packets.vxlan(asked), (a.underlay, 6784))
        return neighbours(a.netns, TUNNEL)

    before = neighbours(a.netns, TUNNEL)
    a.netns.run("ip", "link", "set", TUNNEL, "arp", "on")
    assert entries_after_flood() >= FLOOD

    a.reconcile()
    assert neighbours(a.netns, TUNNEL) == before
    assert entries_after_flood() == before
    assert a.pods[0].ping(b.pods[0].ip)
    assert a.pods[0].ping(b.pods[0].ip6)


# Neighbours: a pod sends to many addresses of the host's own network


@pytest.fixture(autouse=True)
def _no_room(a: Node) -> Iterator[None]:
    """The room that any pod may use is taken."""
    a.options(settings=Settings(neighbour_limit=1))
    for name, host in (("free_hops4_1", "192.0.2.1"), ("free_hops6_1", "2001:db8::1")):
        a.netns.run("nft", f"add element inet weave {name} {{ {host} timeout 1h }}")
    yield
    a.options(settings=Settings())


@pytest.mark.parametrize("network", ["10.99.0.", "fd99::"])
def test_pod_gets_the_free_room_once_and_leaves_other_pods_their_share(
    whole: Cluster, a: Node, network: str
) -> None:
    family, room = packets.family_of(network), 60
    a.options(settings=Settings(neighbour_limit=room))
    forget_next_hops(a, "explorers", "modest")
    a.netns.run("ip", "neigh", "flush", "dev", "eth0", "nud", "all")
    before = neighbours(a.netns, "eth0")

    with packets.udp_socket(a.pods[0].netns, family=family) as scanner:
        for number in [*range(10, 190)] * 2:
            scanner.sendto(b"scan", (f"{network}{number}", 9))

    assert room <= neighbours(a.netns, "eth0") - before < room + 1.5 * limits.NEXT_HOPS[1]
    with packets.udp_socket(whole.outsider, PORT, family) as far:
        packets.send_datagram(a.pods[1].netns, f"{network}200", PORT, b"one")
        assert packets.received(far) is not None
    forget_next_hops(a, "explorers", "modest")
    a.netns.run("ip", "neigh", "flush", "dev", "eth0", "nud", "all")


@pytest.mark.parametrize("network", ["10.99.0", "fd99:"])
def test_pod_that_scans_the_uplink_network_does_not_fill_the_neighbour_table(
    a: Node, network: str
) -> None:
    separator = "." if network[0] == "1" else ":"
    burst = limits.NEXT_HOPS[1]

    def new_entries(first: int) -> int:
        before = neighbours(a.netns, "eth0")
        family = packets.family_of(network + separator)
        with packets.udp_socket(a.pods[0].netns, family=family) as pod:
            for number in range(first, first + 2 * burst):
                pod.sendto(b"scan", (f"{network}{separator}{number}", 9))
        return neighbours(a.netns, "eth0") - before

    # A slow machine earns more next hops while it sends.
    assert new_entries(10) < 1.5 * burst
    assert [key.strip(b"\0") for key in a.kernel.noted(limits.LIMITED)] == [
        a.pods[0].record.link.encode()
    ]

    a.forget_rule("few_neighbours", "drop")
    assert new_entries(10 + 2 * burst) >= burst * 0.9


FEW_NEXT_HOPS = (1, 20)


@pytest.fixture
def patient(a: Node, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A node with a low limit of next hops per pod. The limit grows so slowly that a
    busy machine earns none."""
    monkeypatch.setattr(limits, "NEXT_HOPS", FEW_NEXT_HOPS)
    a.reconcile()
    forget_next_hops(a, "explorers")
    yield
    monkeypatch.undo()
    a.reconcile()
    forget_next_hops(a, "explorers")


def forget_next_hops(node: Node, *others: str) -> None:
    """Removes the known next hops, as if they had expired."""
    for name in ("next_hops4", "next_hops6", *others):
        node.netns.run("nft", "flush", "set", "inet", "weave", name)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("network", ["10.99.0.", "fd99::"])
def test_slow_connections_do_not_allow_a_burst_of_next_hops(a: Node, network: str) -> None:
    hosts = [f"{network}{number}" for number in range(10, 10 + FEW_NEXT_HOPS[1])]
    with packets.udp_socket(a.pods[0].netns, family=packets.family_of(network)) as pod:

        def new_entries() -> int:
            a.netns.run("ip", "neigh", "flush", "dev", "eth0", "nud", "all")
            before = neighbours(a.netns, "eth0")
            for host in hosts:
                pod.sendto(b"scan", (host, 9))
            return neighbours(a.netns, "eth0") - before

        assert new_entries() >= len(hosts) * 0.9

        forget_next_hops(a)
        assert new_entries() < len(hosts) * 0.5

        a.forget_rule("few_neighbours", "drop")
        assert new_entries() >= len(hosts) * 0.9


def test_next_hop_expires_despite_use(a: Node) -> None:
    """Otherwise a pod could collect next hops and then send to all of them at once."""
    forget_next_hops(a, "explorers")

    def remaining_s() -> int:
        packets.send_datagram(a.pods[0].netns, "10.99.0.10", 9, b"again")
        listed = a.netns.run("nft", "-j", "list", "set", "inet", "weave", "next_hops4")
        (found,) = [e["set"]["elem"] for e in json.loads(listed)["nftables"] if "set" in e]
        (element,) = found
        return int(element["elem"]["expires"])

    wait_until(lambda: remaining_s() < limits.NEXT_HOP_S - 1, 10)


@pytest.mark.usefixtures("patient")
def test_pod_at_its_limit_keeps_answered_connections(whole: Cluster, a: Node) -> None:
    pod, outside = a.pods[0].netns, "10.99.0.200"
    with packets.udp_socket(whole.outsider, PORT) as far, packets.udp_socket(pod) as near:

        def arrives() -> bool:
            for number in range(10, 10 + 2 * FEW_NEXT_HOPS[1]):
                packets.send_datagram(pod, f"10.99.0.{number}", 9, b"scan")
            forget_next_hops(a)
            near.sendto(b"question", (outside, PORT))
            return packets.received(far) is not None

        near.sendto(b"question", (outside, PORT))
        question = packets.received(far)
        assert question is not None
        far.sendto(b"answer", question[1])
        assert packets.received(near) is not None
        assert arrives()

        a.forget_rule("leaving", "seen-reply")
        wait_until(lambda: not arrives(), 10)


@pytest.fixture
def scarce(a: Node, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A node on which all pods together may try few more next hops than one pod."""
    monkeypatch.setattr(limits, "NEXT_HOPS", (1, 40))
    monkeypatch.setattr(limits, "SHARED_NEXT_HOPS", (1, 50))
    a.reconcile()
    forget_next_hops(a, "explorers", "modest")
    yield
    monkeypatch.undo()
    a.reconcile()
    forget_next_hops(a, "explorers", "modest")


@pytest.mark.usefixtures("scarce")
@pytest.mark.parametrize("network", ["10.99.0.", "fd99::"])
def test_pods_that_scan_together_do_not_fill_the_neighbour_table(
    whole: Cluster, a: Node, network: str
) -> None:
    """The neighbour table has 1,024 entries for all pods and the node itself."""
    family = packets.family_of(network)

    def unanswered(first: int) -> int:
        a.netns.run("ip", "neigh", "flush", "dev", "eth0", "nud", "all")
        for index, pod in enumerate(a.pods):
            with packets.udp_socket(pod.netns, family=family) as scanner:
                for number in range(40):
                    scanner.sendto(b"scan", (f"{network}{first + 40 * index + number}", 9))
        # The kernel can always remove the other entries, such as multicast addresses.
        listed = a.netns.run("ip", "neigh", "show", "dev", "eth0", "nud", "all")
        return sum("lladdr" not in line for line in listed.splitlines())

    assert unanswered(10) < 70

    # A pod that tries few next hops has its own share.
    forget_next_hops(a, "explorers", "modest")
    with packets.udp_socket(whole.outsider, PORT, family) as far:
        packets.send_datagram(a.pods[1].netns, f"{network}200", PORT, b"one")
        assert packets.received(far) is not None

    a.forget_rule("few_neighbours", "@modest")
    forget_next_hops(a, "explorers")
    assert unanswered(110) >= 70
