"""With `published_only`, single datagrams pass between containers and other networks only through
published ports. tests/plain_host/test_reach.py has real engines."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.cluster import relay
from tests.kernel.namespaces import join, netns
from weave_model.prefix import Prefix
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel

CLOSED = Settings(published_only=True)
GUEST, LAN = ("172.30.0.2", "fd30::2"), ("10.99.0.200", "fd99::200")
both_families = pytest.mark.parametrize("family", [0, 1], ids=["ipv4", "ipv6"])


@pytest.fixture(scope="module")
def guest(shared):
    """A container on a bridge of the first node. The LAN routes all through that node."""
    host = shared.nodes[0].netns
    for node in shared.nodes:
        node.netns.run("ip", "addr", "add", f"fe80::9:{node.number}/64", "dev", "eth0", "nodad")
    with netns("guest") as made:
        host.run("ip", "link", "add", "shop", "up", "type", "bridge")
        join(made, host, "eth0", "port")
        host.run("ip", "link", "set", "port", "master", "shop")
        for address in ("172.30.0.1/24", "fd30::1/64", "fe80::30/64"):
            host.run("ip", "addr", "add", address, "dev", "shop", "nodad")
        for address, gateway, node in (
            ("172.30.0.2/24", "172.30.0.1", "10.99.0.1"),
            ("fd30::2/64", "fd30::1", "fd99::1"),
        ):
            made.run("ip", "addr", "add", address, "dev", "eth0", "nodad")
            made.run("ip", "route", "add", "default", "via", gateway)
            shared.outsider.run("ip", "route", "replace", "default", "via", node)
        yield made


@pytest.fixture(autouse=True)
def _closed(whole, guest):
    for node in whole.nodes:
        node.options(settings=CLOSED, lan_devices=frozenset({"eth0"}), is_plain_host=True)


def arrives(client, server, address, port=7000):
    with packets.udp_socket(server, 7000, packets.family_of(address)) as listener:
        packets.send_datagram(client, address, port, b"hello")
        return packets.received(listener) is not None


def of(pod, family):
    return (pod.ip, pod.ip6)[family]


def reaches(client, pod, family):
    return arrives(client, pod.netns, of(pod, family))


def publish(node, address):
    table, target = ("ip6", f"[{address}]") if ":" in address else ("ip", address)
    chain = f"type nat hook prerouting priority -100; udp dport 8000 dnat to {target}:7000;"
    node.drop_foreign()
    node.foreign(f"table {table} ports {{ chain c {{ {chain} }}; }}")


@both_families
def test_other_networks_and_containers_are_apart(whole, a, b, guest, family):
    pod = a.pods[0]

    def ways():
        inward = [reaches(c, n.pods[0], family) for c in (whole.outsider, guest) for n in (a, b)]
        return [*inward, arrives(pod.netns, guest, GUEST[family])]

    assert ways() == [False] * 5
    assert packets.can_talk_tcp(pod.netns, whole.outsider, LAN[family])
    assert all(reaches(client, pod, family) for client in (a.netns, b.netns, b.pods[0].netns))
    a.options(settings=Settings())
    assert ways() == [True] * 5


@both_families
def test_published_ports_of_both_sides_work(whole, a, guest, family):
    pod, host = a.pods[0], ("10.99.0.1", "fd99::1")[family]

    publish(a, of(pod, family))
    assert all(arrives(client, pod.netns, host, 8000) for client in (whole.outsider, guest))
    publish(a, GUEST[family])
    assert arrives(pod.netns, guest, host, 8000)


def test_port_at_a_loopback_address_stays_local(whole, a):
    pod = a.pods[0]
    publish(a, pod.ip)
    mac = bytes.fromhex(a.netns.ip_json("link", "show", "eth0")[0]["address"].replace(":", ""))

    def arrives_at(address):
        datagram = packets.udp_packet(LAN[0], address, 8000, b"hello")
        with packets.udp_socket(pod.netns, 7000) as listener:
            packets.send_frame(whole.outsider, "eth0", packets.frame(b"\2" * 6, mac, datagram))
            return packets.received(listener) is not None

    assert (arrives_at("127.0.0.1"), arrives_at(a.underlay)) == (False, True)


@both_families
def test_connection_from_before_the_rules_ends(whole, a, family):
    pod = a.pods[0]
    a.options(settings=Settings())
    kind = packets.family_of(LAN[family])
    with ExitStack() as stack:
        server = stack.enter_context(packets.udp_socket(pod.netns, 7001, kind))
        client = stack.enter_context(packets.udp_socket(whole.outsider, 0, kind))
        client.sendto(b"first", (of(pod, family), 7001))
        server.sendto(*packets.received(server))
        assert packets.received(client)

        a.options(settings=CLOSED)
        client.sendto(b"second", (of(pod, family), 7001))

        assert packets.received(server) is None


@both_families
def test_listed_networks_stay_open(whole, a, b, guest, family):
    listed = tuple(map(Prefix.parse, (*LAN, *GUEST)))
    for node in (a, b):
        node.options(settings=replace(CLOSED, non_masquerade_cidrs=listed))

    for node in (a, b):
        assert packets.can_talk_tcp(whole.outsider, node.pods[0].netns, of(node.pods[0], family))
    assert packets.can_talk_tcp(a.pods[0].netns, guest, GUEST[family])


@both_families
def test_bridge_to_the_lan_is_the_outside(a, guest, family):
    a.options(lan_devices=frozenset({"eth0", "shop"}))

    assert arrives(a.pods[0].netns, guest, GUEST[family])
    assert not reaches(guest, a.pods[0], family)


@pytest.mark.usefixtures("guest")
def test_bridge_with_a_port_of_a_network_card_is_found(a):
    assert a.netns.call(a.kernel.wired_bridges) == frozenset()
    a.netns.run("ip", "link", "add", "card", "master", "shop", "link", "eth0", "type", "macvlan")

    found = a.netns.call(a.kernel.wired_bridges)

    a.netns.run("ip", "link", "del", "card")
    assert found == {"shop"}


@both_families
def test_relay_carries_only_containers(whole, a, b, c, family):
    a.route(b, relay(c))
    b.route(a, relay(c))

    assert packets.can_talk_tcp(a.pods[0].netns, b.pods[0].netns, of(b.pods[0], family))
    assert not reaches(whole.outsider, b.pods[0], family)


def test_direct_path_carries_only_containers_and_hosts(whole, a, b, guest):
    for node, other in ((a, b), (b, a)):
        node.options(settings=replace(CLOSED, direct=True))
        node.expect_direct(other.name)
        node.route(other, Path(PathKind.DIRECT, link="eth0"))
    chain = "type nat hook postrouting priority 100; iifname shop masquerade;"
    a.foreign(f"table ip docker {{ chain c {{ {chain} }}; }}")

    assert "vxlan" not in a.netns.run("ip", "route", "get", b.pods[0].ip)
    assert packets.can_talk_tcp(a.pods[0].netns, b.pods[0].netns, b.pods[0].ip)
    assert reaches(a.netns, b.pods[0], 0)
    assert not any(reaches(c, n.pods[0], 0) for c in (whole.outsider, guest) for n in (a, b))


@both_families
def test_isolated_subnet_is_closed_without_the_option(whole, a, guest, family):
    pod, ports = a.pods[0], a.inputs.ports
    subnets = Prefix.parse(pod.ip), Prefix.parse(pod.ip6)
    a.inputs = replace(a.inputs, ports=(replace(ports[0], subnets=subnets), *ports[1:]))
    a.options(settings=Settings())

    ways = [
        *(reaches(client, pod, family) for client in (whole.outsider, guest)),
        arrives(pod.netns, guest, GUEST[family]),
        packets.can_talk_tcp(pod.netns, whole.outsider, LAN[family]),
        reaches(guest, a.pods[1], family),
    ]

    a.inputs = replace(a.inputs, ports=ports)
    assert ways == [False, False, False, True, True]


@pytest.mark.xfail(strict=True, reason="only nftables closes containers")
@both_families
def test_container_stays_closed_between_a_flush_and_the_repair(whole, a, family):
    a.foreign("flush ruleset")

    assert not reaches(whole.outsider, a.pods[0], family)
