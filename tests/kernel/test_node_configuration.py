"""A pod cannot configure its node, but it can be a DHCP server for others."""

from __future__ import annotations

import contextlib
import subprocess

import pytest

from tests.disturbances.programs import DHCP_EVERYWHERE, programs_in
from tests.kernel import packets
from tests.kernel.cluster import cluster
from tests.kernel.namespaces import join, netns
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_router.checks import filter_check

pytestmark = pytest.mark.kernel

_PROFILE = """[connection]
id=any
type=ethernet
multi-connect=3
[match]
interface-name=!eth0
"""


@contextlib.contextmanager
def serving(space, number):
    """dnsmasq offers addresses and a route, by DHCP, DHCPv6 and router advertisements."""
    ipv4, ipv6 = f"198.18.{number}.", f"2001:db8:{number}::"
    for address in (f"{ipv4}1/24", f"{ipv6}1/64 nodad", "fe80::67/64 nodad"):
        space.run("ip", "addr", "add", *address.split(), "dev", "eth0")
    options = f"""-d -C /dev/null --port=0 --leasefile-ro --no-ping --interface=eth0 --enable-ra
        --dhcp-range={ipv4}10,{ipv4}20 --dhcp-range={ipv6}10,{ipv6}20,slaac
        --dhcp-option=121,198.19.{number}.0/24,{ipv4}1"""
    command = space.command("dnsmasq", *options.split())
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            yield
        finally:
            server.kill()


@contextlib.contextmanager
def managed(space, manager):
    """The manager asks for a lease on each device."""
    with programs_in(space) as programs:
        programs.give_to_networkd("eth0")
        programs.write("/etc/systemd/network/99-all.network", DHCP_EVERYWHERE)
        programs.write("/etc/NetworkManager/system-connections/any.nmconnection", _PROFILE)
        programs.run("chmod 600 /etc/NetworkManager/system-connections/*")
        programs.start(manager)
        yield programs


@pytest.mark.parametrize(
    "manager", all_at_night(["dhcpcd", "networkd", "NetworkManager"], each_push=["dhcpcd"])
)
def test_node_takes_a_lease_from_its_lan_but_not_from_a_pod(manager):
    with cluster(1) as made, netns("lan") as lan:
        node = made.nodes[0]
        join(node.netns, lan, "eth1", "eth0")

        def state():
            return node.netns.run("sh", "-c", "ip address; ip route; ip -6 route")

        with serving(node.pods[0].netns, 1), serving(lan, 2), managed(node.netns, manager):
            wait_until(lambda: "198.19.2." in state() and "db8:2:" in state(), 30, state=state)

            assert "198.18.1." not in state()
            assert "db8:1:" not in state()


@pytest.mark.parametrize(
    ("chain", "key", "is_strict"),
    [
        ("filter_PREROUTING", "saddr . mark . iif", True),
        ("filter_PREROUTING", "saddr . mark", False),
        ("filter_FORWARD", "saddr . mark . iif", False),
    ],
    ids=["strict", "loose", "strict-forward"],
)
def test_only_the_strict_filter_of_firewalld_counts(chain, key, is_strict):
    """Debian 12's firewalld has only the first of these values of `IPv6_rpfilter`."""
    with netns("filtered") as space:
        assert not space.call(filter_check.is_strict)
        rule = f"meta nfproto ipv6 fib {key} oif missing drop"

        space.run("nft", f"table inet firewalld {{ chain {chain} {{ {rule}; }}; }}")

        assert space.call(filter_check.is_strict) is is_strict


def arrives(sender, receiver, address, port):
    with packets.udp_socket(receiver, port, packets.family_of(address)) as listener:
        packets.send_datagram(sender, address, port, bytes(300))
        return packets.received(listener) is not None


def test_pods_do_not_reach_the_dhcp_clients_of_nodes(a, b):
    overlay6 = str(a.inputs.overlay[1]).partition("/")[0]
    targets = (a.overlay, 68), (a.underlay, 68), (overlay6, 546)

    for pod in (a.pods[0], b.pods[0]):
        assert [each for each in targets if arrives(pod.netns, a.netns, *each)] == []
        assert all(arrives(pod.netns, a.netns, address, 69) for address, _ in targets)


def test_pod_serves_other_pods_and_a_relay_on_its_node(a, b):
    server, client = a.pods[0], b.pods[0]

    for asking in (client.netns, a.netns):
        assert arrives(asking, server.netns, server.ip, 67)
        assert arrives(asking, server.netns, server.ip6, 547)
    assert arrives(server.netns, client.netns, client.ip, 68)
    assert arrives(server.netns, client.netns, client.ip6, 546)
    assert arrives(server.netns, a.netns, a.underlay, 67)


def test_saved_ruleset_loads_also_without_our_devices(a, tmp_path):
    saved = tmp_path / "saved.nft"
    saved.write_text("flush ruleset\n" + a.netns.run("nft", "list ruleset"))

    a.netns.run("nft", "-f", str(saved))
    with netns("booted") as booted:
        booted.run("nft", "-f", str(saved))
