"""The status names a network manager or ufw in our way, until the manual's lines end that."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from tests.disturbances.programs import programs_in
from tests.kernel.namespaces import Netns
from tests.kernel.test_node_configuration import managed
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_router.checks.manager_check import FILES

pytestmark = pytest.mark.lab

MANUAL = Path(__file__).parents[3] / "docs" / "firewalls.md"


@pytest.fixture(scope="module")
def node():
    with Lab.up(LabSpec("t-managers", 1, "10.32.0.0/12,fd00:32::/48")) as lab:
        lab.node("n1").add_pod("a")
        yield lab.node("n1")


def wait_for_status(node, holds, limit_s=20):
    def status():
        return node.exec(["weave", "status"]).stdout

    wait_until(lambda: holds(status()), limit_s, state=status)


def test_learnt_routes_are_removed_and_other_additions_named(node):
    host, link = Netns(node.layout.netns), node.pod("a").record.result["interfaces"][0]["name"]
    named = "route {} 192.0.2.0/24", "address {} 169.254.7.7/32"
    learnt = "route {} 198.51.100.0/24 proto dhcp", "route {} 2001:db8:1::/64 via fe80::2 proto ra"

    for each in (*named, *learnt):
        host.run("ip", *each.format("add").split(), "dev", link)

    text = f"added address 169.254.7.7/32 on {link}, route 192.0.2.0/24 on {link}:"
    wait_for_status(node, lambda status: text in status)
    assert not host.run("sh", "-c", "ip route show proto dhcp; ip -6 route show proto ra")
    for each in named:
        host.run("ip", *each.format("del").split(), "dev", link)
    wait_for_status(node, lambda status: "has added" not in status)


@pytest.mark.parametrize("protocol", ["static", "ra"])
def test_learnt_hop_is_removed_from_a_route_of_the_host(node, protocol):
    """The kernel merges IPv6 routes with the same metric, and lists them as the first one."""
    host, link = Netns(node.layout.netns), node.pod("a").record.result["interfaces"][0]["name"]
    own = f"2001:db8:3::/64 via fe80::1 dev eth0 proto {protocol}"
    host.run("ip", "route", "add", *own.split())

    host.run("ip", *f"route append 2001:db8:3::/64 via fe80::2 dev {link} proto ra".split())

    def listed():
        return host.run("ip", "-6", "route", "show", "2001:db8:3::/64")

    wait_until(lambda: link not in listed(), 8, state=listed)
    assert listed().startswith(own)
    host.run("ip", "route", "del", *own.split())


def test_address_from_a_pod_is_removed_and_the_pod_keeps_its_route(node):
    """The kernel removes the IPv4 routes of a device with its last address."""
    host, link = Netns(node.layout.netns), node.pod("a").record.result["interfaces"][0]["name"]

    for address in ("203.0.113.9/24", "2001:db8:2::9/64"):
        host.run("ip", "address", "add", address, "dev", link)

    wait_until(lambda: not host.run("ip", "-o", "address", "show", link, "scope", "global"), 15)
    wait_until(lambda: host.ping(node.pod("a").address), 5)


def test_chain_before_the_api_server_is_named_until_pods_may_pass(node):
    host, line = Netns(node.layout.netns), "ufw allow from 10.32.0.0/12 to any port 6443 proto tcp"
    assert line in MANUAL.read_text()
    with host.call(lambda: socket.create_server(("", 6443))), programs_in(host) as programs:
        programs.run("ufw allow from 10.99.0.0/24; ufw --force enable")
        text = "chain ip filter INPUT keeps the pods of this node from TCP 6443"
        wait_for_status(node, lambda status: text in status, 45)

        programs.run(line)

        wait_for_status(node, lambda status: "TCP 6443" not in status)
        programs.run("ufw disable")


@pytest.mark.parametrize("manager", all_at_night(FILES, each_push=["systemd-networkd"]))
def test_manager_is_named_until_it_has_the_file(node, manager):
    (path, lines), daemon = FILES[manager], manager.removeprefix("systemd-")
    text = "\n".join(lines) + "\n"
    assert f"# {path}\n{text}" in MANUAL.read_text()
    with managed(Netns(node.layout.netns), daemon) as programs:
        wait_for_status(node, lambda status: f"probably {manager}," in status and path in status)

        programs.write(path, text + programs.run(f"cat {path} || true"))
        programs.restart(daemon)

        pod = node.add_pod(daemon.lower())
        assert pod.exec(["ping", "-c5", "-i0.4", "-w5", node.pod("a").address]).returncode == 0
        wait_for_status(node, lambda status: "network manager" not in status)
