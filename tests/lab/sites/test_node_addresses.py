"""The tunnel carries connections between InternalIPs, but takes nothing away and opens nothing."""

import socket
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.debian_kernel.underlay import captured
from tests.disturbances.programs import programs_in
from tests.kernel.namespaces import Netns
from tests.lab.encryption.encrypted_lab import PATIENCE_S, start, wire
from tests.lab.kubernetes import Cluster
from tests.lab.sites.sites import (
    ENCRYPTED,
    TWO_HOMES,
    Site,
    internal_ips,
    lab_with_sites,
    status_of,
)
from tests.lab.sites.traffic import PORT, TEXT, ask, inside, pod_on, serving, traffic
from tests.waiting import wait_until
from weave_kubernetes.testing.api_server import node as node_object
from weave_lab.command import check
from weave_router.core.state import LAST_RESORT_TABLE, NODE_TABLE, RELAY_TABLE

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

N1, N2, N3 = ("10.99.0.1", "fd99::1"), ("192.168.2.2", "fd00:2::2"), ("192.168.3.3", "fd00:3::3")
FAMILIES = pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])


def run(node, command):
    done = node.exec(["sh", "-c", command])
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def firewall(node, hook, rule):
    run(
        node,
        f"nft 'table inet own {{ chain c {{ type filter hook {hook} priority 0; {rule}; }}; }}'",
    )
    try:
        yield
    finally:
        run(node, "nft delete table inet own")


def problems(node):
    return [each for each in status_of(node).problem_list if each.kind == "node-unreachable"]


def all_reach_each_other(lab):
    ways = [(n, a) for n in lab.nodes() for a in (*N1, *N2, *N3)]
    wait_until(lambda: all(ask(node, address, timeout_s=1) for node, address in ways))


@pytest.fixture(scope="module")
def homes():
    variables = {**ENCRYPTED, "EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh"}
    with lab_with_sites("t-addresses", variables=variables) as made, traffic(made, TWO_HOMES):
        yield made


@pytest.fixture
def lab(homes):
    all_reach_each_other(homes)
    return homes


@FAMILIES
def test_firewall_of_the_host_sees_the_internal_ip_of_the_client(lab, family):
    n1, n2, n3 = lab.nodes()
    ip = ("ip", "ip6")[family]

    with firewall(n2, "input", f"tcp dport {PORT} {ip} saddr != {N1[family]} drop"):
        assert ask(n1, N2[family]) == ask(pod_on(n1), N2[family]) == N1[family]
        assert ask(n3, N2[family]) == ask(pod_on(n3), N2[family]) == ""


def test_policies_judge_the_internal_ip(lab):
    cluster = Cluster(lab)
    client = cluster.add_pod("n2", "client", "client")
    wait_until(lambda: all(ask(client, address) for address in (*N1, *N3)))
    blocks = [{"ipBlock": {"cidr": cidr}} for cidr in ("192.168.3.3/32", "fd00:3::3/128")]
    spec = {"podSelector": {"matchLabels": {"app": "client"}}, "policyTypes": ["Egress"]}
    ports = [{"port": PORT}]

    cluster.put_policy("egress", spec | {"egress": [{"to": blocks, "ports": ports}]})

    with serving([lab.node("n3")], PORT + 1):
        wait_until(lambda: not ask(client, N3[0], PORT + 1))
        assert [ask(client, address, PORT + 1) for address in N3] == ["", ""]
        assert tuple(ask(client, address) for address in N3) == N2
        assert tuple(ask(pod_on(lab.node("n2")), address, PORT + 1) for address in N3) == N2


@FAMILIES
def test_way_of_a_node_to_the_api_server_stays_on_the_underlay(lab, family):
    n1, n2, _ = lab.nodes()

    with serving([n1, n2], 6443):
        gateway = ("10.99.0.201", "fd99::201")[family]
        assert ask(n2, N1[family], 6443) == gateway
        assert ask(n1, N2[family], 6443) == ""
        assert ask(pod_on(n1), N2[family], 6443) == N1[family]


@FAMILIES
def test_no_port_of_the_mesh_is_reached_through_the_tunnel(lab, family):
    n1 = lab.node("n1")
    kind = (socket.AF_INET, socket.AF_INET6)[family]
    leaving = "oifname vxlan-6784 th dport 6783-6786 counter"

    with firewall(n1, "postrouting", leaving):
        for client in (n1, pod_on(n1)):
            with inside(client, lambda: socket.socket(kind)) as mouth:
                mouth.settimeout(1)
                assert mouth.connect_ex((N2[family], 6783)) != 0
            with inside(client, lambda: socket.socket(kind, socket.SOCK_DGRAM)) as mouth:
                mouth.sendto(b"x", (N2[family], 6785))

        assert "packets 0 " in run(n1, "nft list table inet own")


def test_host_on_the_lan_gets_no_way_into_the_tunnel(lab):
    gateway = TWO_HOMES[0].netns(lab)
    check(["ip", "-n", gateway, "route", "add", N3[0], "via", N2[0]])
    try:
        assert ask(gateway, N3[0]) == ""
        assert ask(gateway, N2[0], 30003)
    finally:
        check(["ip", "-n", gateway, "route", "delete", N3[0]])


def test_address_that_the_node_object_lacks_gets_no_traffic(lab):
    """The peer still names the address, because no device of its host has the new one."""
    cluster, n1 = Cluster(lab), lab.node("n1")
    lab.node("n2").stop("gossip")
    try:
        cluster.request("PUT", "/api/v1/nodes/n2", node_object("n2", "192.168.2.99"))

        wait_until(lambda: N2[0] not in run(n1, f"ip route show table {NODE_TABLE}"))

        assert "192.168.2.99" not in run(n1, "ip route show table all")
        assert ask(n1, N2[0]) == ""
        assert ask(n1, pod_on(lab.node("n2")).address)
    finally:
        cluster.request("PUT", "/api/v1/nodes/n2", node_object("n2", *N2))
        start(lab.node("n2"))


def test_connection_goes_on_while_the_services_restart(lab):
    n1, n2, _ = lab.nodes()
    with inside(n1, socket.socket) as mouth:
        mouth.settimeout(5)
        mouth.connect((N2[0], PORT))
        assert N1[0].encode() in mouth.recv(100)

        def passes():
            mouth.sendall(b"x")
            return mouth.recv(1) == b"x" and ask(n1, N2[1]) and ask(n2, N3[0])

        for node in (n1, n2):
            node.kill()
            assert passes()
            # This router must keep what it finds.
            node.start("router")
            assert all(passes() for _ in range(20))
            start(node)
            assert all(passes() for _ in range(20))


def test_lost_routes_and_rules_send_no_plaintext_and_return(lab):
    n1, n2, n3 = lab.nodes()
    for node in lab.nodes():
        node.kill("router")
    run(n1, f"ip route flush table {NODE_TABLE}")
    run(n2, f"ip -6 rule delete lookup {NODE_TABLE}; ip rule delete lookup {RELAY_TABLE}")

    with captured(wire(lab)) as frames:
        for client, address in ((n1, N2[0]), (n3, N2[0]), (n1, N2[1]), (pod_on(n2), N3[1])):
            assert ask(client, address, kind=socket.SOCK_DGRAM, timeout_s=0.5) == ""

    assert frames
    assert not [frame for frame in frames if TEXT in frame]
    start(*lab.nodes())
    all_reach_each_other(lab)
    wait_until(lambda: ask(n2, pod_on(n3).address))


def test_node_without_a_default_route_reaches_the_others(lab):
    n1, n2, _ = lab.nodes()
    run(n2, "ip -6 route delete default")
    try:
        wait_until(lambda: ask(n2, N3[1]) == N2[1] and ask(n1, N2[1]) == N1[1])
        assert ask(pod_on(n2), N3[1]) == N2[1]
    finally:
        run(n2, "ip -6 route add default via fd00:2::254")
    wait_until(lambda: str(LAST_RESORT_TABLE) not in run(n2, "ip -6 rule"))


def test_new_network_of_the_host_takes_its_addresses_back(lab):
    n1 = lab.node("n1")
    run(n1, "ip link add lan up type bridge; ip address add 192.168.2.1/24 dev lan")
    try:
        wait_until(lambda: not ask(n1, N2[0]) and problems(n1))

        assert ask(n1, N2[1]) == N1[1]
    finally:
        run(n1, "ip link delete lan")
    wait_until(lambda: not problems(n1))


def test_relay_with_firewalld_as_the_manual_sets_it_up(lab):
    """Newer versions take no rule of the router. Here it is stopped, so that it adds none."""
    n1, n2, _ = lab.nodes()
    page = (Path(__file__).parents[3] / "docs/firewalls.md").read_text()
    commands = [line for line in page.splitlines() if line.startswith("firewall-cmd")]
    commands.insert(0, "firewall-cmd --permanent --zone=trusted --add-source=fd00:32::/48")

    with programs_in(Netns(n1.layout.netns)) as programs:
        programs.start("firewalld")
        programs.run("; ".join(commands[:4]))
        wait_until(lambda: all(ask(n1, address) for address in N2) and ask(n2, N3[0]))
        n1.stop("router")
        programs.run("firewall-cmd --reload")
        assert not ask(n2, N3[0])

        programs.run("; ".join(commands[4:]))

        wait_until(lambda: tuple(ask(n2, address) for address in N3) == N2, 20)
        assert not ask(n2, N1[0])
        programs.stop("firewalld")
    start(n1)


def test_sites_with_the_same_lan_keep_their_own():
    sites = Site(201, 2, ["n2"]), Site(202, 2, ["n3"])
    with lab_with_sites("t-same-lan", sites) as lab, traffic(lab, sites):
        n1, n2, n3 = lab.nodes()
        gateway, taken = sites[0].netns(lab), internal_ips(n3, sites)[0]
        check(["ip", "-n", gateway, "address", "add", f"{taken}/24", "dev", "inside"])
        # An ARP query from before that moment would still fail the next connection.
        run(n2, f"ip neighbour flush to {taken} dev eth0")

        wait_until(lambda: len(problems(n2)) == len(problems(n3)) == 2, state=lambda: problems(n2))

        found = problems(n2)[0]
        assert f"n3 at its InternalIP {taken}: " in found.cause
        assert "own network 192.168.2.0/24 on eth0" in found.cause
        assert "give the LAN of one of them others" in found.remedy
        with serving([gateway], PORT + 1):
            assert ask(n2, taken, PORT + 1) == ask(pod_on(n2), taken, PORT + 1) == "192.168.2.2"
        assert ask(pod_on(n2), pod_on(n3).address)
        wait_until(lambda: all(ask(n1, internal_ips(each, sites)[0]) for each in (n2, n3)))
        assert problems(n1) == []


def test_cluster_whose_underlay_works_gets_no_rule():
    with lab_with_sites("t-no-rule", ()) as lab, traffic(lab) as made:
        wait_until(lambda: not made.lost("n2", "n3"))

        def has_none(node):
            rules = run(node, "ip rule; ip -6 rule; nft list table inet weave")
            return not any(str(each) in rules for each in (NODE_TABLE, RELAY_TABLE, "nodes4"))

        wait_until(lambda: all(map(has_none, lab.nodes())))
        assert not any("take the tunnel" in node.log("router") for node in lab.nodes())
