"""The limits against hostile pods let ordinary loads pass. tests/lab has real programs."""

from __future__ import annotations

import socket

import pytest

from tests.kernel import packets, streams
from tests.kernel.forgeries import PORT, dnat
from tests.kernel.hostile_packets import packets_counted
from weave_model.prefix import Prefix
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel


@pytest.mark.parametrize("family", ["ip", "ip6"])
@pytest.mark.parametrize("target", ["service", "outside"])
def test_datagrams_that_complete_pass_at_100_mbit(whole, a, b, family, target):
    is_four, server = family == "ip", b.pods[0]
    place, address = whole.outsider, "10.99.0.200" if is_four else "fd99::200"
    if target == "service":
        place, address = server.netns, "10.96.0.10" if is_four else "fd00:96::10"
        to = f"{server.ip}:{PORT}" if is_four else f"[{server.ip6}]:{PORT}"
        a.foreign(
            dnat(to, "prerouting", f"{family} daddr {address} udp dport {PORT}", family=family)
        )
    sockets = packets.family_of(address)
    with (
        packets.udp_socket(a.pods[0].netns, family=sockets) as near,
        packets.udp_socket(place, PORT, sockets) as far,
    ):
        # The kernel keeps few packets while it looks for the next hop.
        near.sendto(b"first", (address, PORT))
        assert packets.received(far)

        assert streams.lost(near, (address, PORT), far, 0.7) == 0


def test_whole_packets_of_a_routed_network_do_not_count_as_fragments(whole, a, b):
    """Beyond the limit they would not be tracked, so that a policy would drop them."""
    whole.outsider.run("ip", "route", "replace", "10.32.0.0/12", "via", a.underlay)
    chain = "type filter hook forward priority 0; ct state untracked drop;"
    b.foreign(f"table inet judge {{ chain c {{ {chain} }}; }}")
    for node in (a, b):
        node.options(settings=Settings(non_masquerade_cidrs=(Prefix.parse("10.99.0.0/24"),)))
    pod = b.pods[0]
    try:
        with packets.udp_socket(whole.outsider) as near, packets.udp_socket(pod.netns, PORT) as far:
            near.sendto(b"first", (pod.ip, PORT))
            assert packets.received(far)

            assert streams.lost(near, (pod.ip, PORT), far, 0.7, size=100) == 0
    finally:
        for node in (a, b):
            node.options(settings=Settings())


def test_pod_reaches_100_hosts_of_the_network_of_its_node_at_once(whole, a):
    """A proxy does this when it checks its backends. More would crowd the table of other tests."""
    hosts = [f"fd99::1:{number}" for number in range(100)]
    for host in hosts:
        whole.outsider.run("ip", "addr", "add", f"{host}/64", "dev", "eth0", "nodad")
    family = packets.family_of(hosts[0])
    with (
        packets.udp_socket(a.pods[1].netns, family=family) as proxy,
        packets.udp_socket(whole.outsider, PORT, family) as backends,
    ):
        for host in hosts:
            proxy.sendto(b"are you there", (host, PORT))

        assert all(packets.received(backends) for _ in hosts)


@pytest.mark.parametrize("outside", ["10.99.0.200", "fd99::200"])
def test_datagrams_that_complete_have_no_limit(whole, a, outside):
    """Each is 44 fragments, so a fast machine sends several 100,000 a second."""
    family, before = packets.family_of(outside), packets_counted(a, "fragments")
    with (
        packets.udp_socket(a.pods[0].netns, family=family) as near,
        packets.udp_socket(whole.outsider, PORT, family),
    ):
        for _ in range(1000):
            near.sendto(bytes(60_000), (outside, PORT))

    assert packets_counted(a, "fragments") == before


@pytest.mark.parametrize("network", ["198.18.{}.{}", "2001:db8::{}:{}"])
def test_hosts_behind_a_device_without_neighbours_have_no_limit(a, network):
    """A VPN or PPPoE has a route without a gateway, so each host is a next hop."""
    hosts = [network.format(*divmod(number, 250)) for number in range(750)]
    before = packets_counted(a, "neighbours")
    a.netns.run("ip", "tuntap", "add", "vpn0", "mode", "tun")
    try:
        a.netns.bring_up("vpn0")
        a.netns.run(
            "ip", "route", "add", f"{hosts[0]}/{64 if ':' in network else 16}", "dev", "vpn0"
        )
        with packets.udp_socket(a.pods[0].netns, family=packets.family_of(network)) as crawler:
            for host in hosts:
                crawler.sendto(b"?", (host, PORT))
    finally:
        a.netns.run("ip", "link", "delete", "vpn0")

    assert packets_counted(a, "neighbours") == before


def test_pod_tries_400_hosts_of_the_network_of_its_node_at_once(a):
    before = packets_counted(a, "neighbours")
    with packets.udp_socket(a.pods[0].netns, family=socket.AF_INET6) as monitor:
        for number in range(400):
            monitor.sendto(b"?", (f"fd99::3:{number}", PORT))
    # The whole machine shares the table.
    a.netns.run("ip", "-6", "neigh", "flush", "dev", "eth0", "nud", "incomplete")

    assert packets_counted(a, "neighbours") == before
