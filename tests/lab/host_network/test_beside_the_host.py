"""A dual-stack cluster with policies, beside the VPN, firewall, routers and nft of its hosts."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.lab.encryption.encrypted_lab import encrypted_lab, wire
from tests.lab.kubernetes import cluster_with_npc
from tests.waiting import wait_until

pytestmark = pytest.mark.lab

VARIABLES = {
    "IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/48",
    "WEAVE_NON_MASQUERADE_CIDRS": "10.99.0.0/24,fd99::/64",
}


@pytest.fixture(scope="module")
def kubernetes():
    with cluster_with_npc("t-beside", 2, VARIABLES) as made:
        yield made


@pytest.fixture(scope="module")
def pods(kubernetes):
    made = kubernetes.add_pod("n1", "a", "web"), kubernetes.add_pod("n2", "b", "db")
    wait_until(lambda: reaches(*made))
    return made


@pytest.fixture
def node(kubernetes):
    return kubernetes.lab.node("n1")


def run(place, script):
    done = place.exec(["sh", "-ec", script])
    assert done.returncode == 0, done.stderr
    return done.stdout


def status(node):
    return node.exec(["weave", "status"]).stdout


def reaches(source, target, size=56):
    assert len(target.addresses) == 2
    ping = ["ping", "-n", "-c1", "-W2", "-Mdo", f"-s{size}"]
    return all(source.exec([*ping, each]).returncode == 0 for each in target.addresses)


def test_vpn_for_the_default_route_only_lowers_the_mtu_of_new_pods(kubernetes, node, pods):
    def mtu_of_new_pod():
        pod = kubernetes.add_pod("n1", f"new{len(node.pods())}", "web")
        return json.loads(run(pod, "ip -j link show eth0"))[0]["mtu"]

    run(
        node,
        """ip link add vpn0 mtu 1280 up type bridge; ip route add throw 10.99.0.0/24 table 52
        ip route add default dev vpn0 table 52; ip rule add pref 5270 lookup 52""",
    )

    wait_until(lambda: mtu_of_new_pod() == 1280)
    assert "DataPath: ready" in status(node)
    wait_until(lambda: reaches(*pods, size=1400))
    run(node, "ip rule del pref 5270; ip link del vpn0")


def test_running_pods_go_on_while_the_underlay_is_too_narrow_for_new_ones(node, pods):
    run(node, "ip link set eth0 mtu 1300")
    wait_until(lambda: "raise that of eth0" in status(node))

    run(node, "ip link del vxlan-6784")

    wait_until(lambda: reaches(*pods))
    assert "Paths: 1" in status(node)
    run(node, "ip link set eth0 mtu 1500")
    node.wait_ready()


def test_gateway_answers_while_the_router_is_stopped(node, pods):
    run(node, "nft delete table netdev weave")
    wait_until(lambda: "netdev weave" in run(node, "nft list tables"))
    node.stop("router")

    run(pods[0], "ip neigh flush dev eth0 nud all")

    assert reaches(*pods)
    node.start("router")
    node.wait_ready()


def test_status_gives_the_commands_for_firewalld(node):
    chain = "chain filter_FORWARD { type filter hook forward priority 10; reject; }"
    with subprocess.Popen([*node.enter(), "nft", "-i"], stdin=subprocess.PIPE, text=True) as owner:
        print(f"table inet firewalld {{ flags owner; {chain}; }}", file=owner.stdin, flush=True)

        wait_until(lambda: "--add-source=10.32.0.0/12 --add-source=fd00:32::/48" in status(node))

        assert "not permitted" not in status(node)
    node.wait_ready()


def test_services_and_the_nft_of_both_debian_releases_bear_each_other(node, pods):
    script = Path(__file__).parents[3] / "scripts/download-newer-nft"
    program = subprocess.check_output([script], text=True).strip()
    # With a clone in a private home folder, a node sees nothing else of that folder.
    newer = f"nsenter --target={os.getpid()} --mount {program}"
    for nft in ("nft", "nft -j", newer, f"{newer} -j"):
        assert "weave-npc" in run(node, f"{nft} list ruleset")
    ban = "chain f { type filter hook forward priority 0; policy drop; tcp dport @s drop; }"
    ports = "set s { type inet_service; elements = { 25 }; }"
    run(node, f"{newer} 'table inet host {{ {ports}; {ban}; }}'")

    for service in ("router", "npc"):
        node.kill(service)
        node.start(service)
    node.wait_ready()

    assert reaches(*pods)
    why = node.exec(["weave", "why", pods[0].address, "10.99.0.254", "25"])
    assert "chain inet host f of this node drops" in why.stdout
    run(node, f"{newer} delete table inet host")


def route_to_first_node(lab):
    outside = wire(lab)
    outside.run("ip", "route", "add", "10.32.0.0/12", "via", "10.99.0.1")
    outside.run("ip", "route", "add", "fd00:32::/48", "via", "fd99::1")
    return outside


def assert_sees_the_client(pod, outside):
    only = "icmp type echo-request ip saddr != 10.99.0.254 drop"
    only += "; icmpv6 type echo-request ip6 saddr != fd99::254 drop"
    run(pod, f"nft 'table inet t {{ chain c {{ type filter hook input priority 0; {only}; }}; }}'")
    wait_until(lambda: all(map(outside.ping, pod.addresses)))


def test_policies_judge_a_client_that_keeps_its_address(kubernetes, pods):
    outside = route_to_first_node(kubernetes.lab)

    assert_sees_the_client(kubernetes.add_pod("n2", "open", "web"), outside)
    assert not any(outside.ping(address, count=1) for address in pods[1].addresses)


def test_client_keeps_its_address_on_an_encrypted_path():
    with encrypted_lab("t-routed", "a secret of this test cluster", variables=VARIABLES) as lab:
        assert_sees_the_client(lab.node("n2").pod("a"), route_to_first_node(lab))
