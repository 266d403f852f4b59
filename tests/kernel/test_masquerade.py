"""The masquerade comes after the translations of the host, and has exceptions."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import pytest

from tests.kernel import packets
from weave_model.prefix import Prefix
from weave_router.core.planner import sets
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel

NETWORKS = (Prefix.parse("10.99.0.0/24"), Prefix.parse("10.0.0.0/8"), Prefix.parse("::/0"))


@pytest.fixture(scope="module", autouse=True)
def _link_local_addresses(shared):
    """A node needs one to find the next hop of a packet with a foreign source."""
    for node in shared.nodes:
        node.netns.run("ip", "addr", "add", f"fe80::9:{node.number}/64", "dev", "eth0", "nodad")


@pytest.fixture(params=["10.99.0.", "fd99::"])
def hosts(request):
    return request.param


@pytest.fixture
def routed(whole):
    """The outsider sends all packets for pods to the first node, which has kube-proxy's rule."""
    whole.outsider.run("ip", "route", "replace", "10.32.0.0/12", "via", "10.99.0.1")
    whole.outsider.run("ip", "route", "replace", "fd00:32::/32", "via", "fd99::1")
    chain = "type filter hook forward priority 0; ct state invalid drop;"
    for node in whole.nodes[:2]:
        node.foreign(f"table inet proxy {{ chain c {{ {chain} }}; }}")
        node.options(settings=Settings(non_masquerade_cidrs=NETWORKS, no_masq_local=False))
    yield whole.outsider
    for node in whole.nodes[:2]:
        node.options(settings=Settings())


def address_of(pod, hosts):
    return pod.ip6 if ":" in hosts else pod.ip


def seen_source(client, server, address):
    with packets.udp_socket(server, 7000, packets.family_of(address)) as listener:
        listener.settimeout(5)
        packets.send_datagram(client, address, 7000, b"hello")
        return listener.recvfrom(10)[1][0]


@pytest.mark.parametrize("kind", ["nft", "legacy"])
def test_foreign_snat_applies_when_our_table_is_newer(whole, a, hosts, kind):
    nat = [f"ip{'6' * (':' in hosts)}tables-{kind}", "-t", "nat"]
    rule = f"POSTROUTING -s {address_of(a.pods[0], hosts)} -j SNAT --to-source {hosts}77"
    a.netns.run(*nat, "-A", *rule.split())
    a.foreign("delete table inet weave")
    a.reconcile()

    seen = [seen_source(pod.netns, whole.outsider, f"{hosts}200") for pod in a.pods]

    a.netns.run(*nat, "-F")
    assert seen == [f"{hosts}77", f"{hosts}1"]


@pytest.mark.parametrize("number", [0, 1], ids=["entry node", "other node"])
def test_listed_network_and_pod_see_each_other(whole, routed, hosts, number):
    node = whole.nodes[number]
    pod = node.pods[0]
    rules = sets.masquerade(node.inputs)
    address, outside = address_of(pod, hosts), f"{hosts}200"

    assert seen_source(pod.netns, routed, outside) == address
    assert seen_source(routed, pod.netns, address) == outside
    assert packets.can_talk_tcp(pod.netns, routed, outside)
    assert packets.can_talk_tcp(routed, pod.netns, address)
    assert node.netns.call(lambda: node.kernel.tracking.remove_unmasqueraded(rules)) == 0


@pytest.mark.usefixtures("routed")
def test_pod_reaches_a_node_inside_a_listed_network(a, b, hosts):
    if ":" in hosts:
        a.add_peer("fd99::2")
        a.reconcile()

    assert packets.can_talk_tcp(a.pods[0].netns, b.netns, f"{hosts}2")


def test_listed_client_reaches_a_node_port_of_another_node(a, b, routed, hosts):
    family = "ip6" if ":" in hosts else "ip"
    rule = f"tcp dport 7000 dnat to {address_of(b.pods[0], hosts)}"
    a.foreign(f"table {family} p {{ chain c {{ type nat hook prerouting priority 0; {rule}; }}; }}")

    assert packets.connects(routed, b.pods[0].netns, f"{hosts}1", 7000)


def forward_port(node, address):
    """A NodePort, as kube-proxy has it."""
    node.foreign(
        f"table {'ip6' if ':' in address else 'ip'} p {{"
        f" chain c {{ type nat hook prerouting priority 0; udp dport 7000 dnat to {address}; }};"
        " chain d { type nat hook postrouting priority 0; ct status dnat masquerade fully-random; }"
        "; }"
    )


@pytest.fixture
def with_default_routes(a):
    a.netns.run("ip", "route", "add", "default", "via", "fd99::254")
    yield a
    a.netns.run("ip", "route", "delete", "default", "via", "fd99::254")


@pytest.mark.parametrize("number", [0, 1], ids=["local pod", "remote pod"])
def test_node_port_keeps_a_connection_while_the_routes_are_missing(
    whole, with_default_routes, hosts, number
):
    node, pod, family = with_default_routes, whole.nodes[number].pods[0], packets.family_of(hosts)
    forward_port(node, address_of(pod, hosts))
    with (
        packets.udp_socket(pod.netns, 7000, family) as server,
        packets.udp_socket(whole.outsider, family=family) as client,
    ):
        client.connect((f"{hosts}1", 7000))
        client.send(b"before")
        _, source = server.recvfrom(10)

        for universe in node.inputs.options.universes:
            node.netns.run("ip", f"-{universe.family}", "route", "flush", "root", str(universe))
        client.send(b"lost")
        node.reconcile()
        client.send(b"after")

        assert server.recvfrom(10) == (b"after", source)


def test_node_port_reaches_a_network_of_the_host_inside_the_pod_cidr(whole, a, hosts):
    inside = "fd00:32::77:1" if ":" in hosts else "10.32.77.1"
    before = a.inputs
    with contextlib.ExitStack() as stack:
        whole.outsider.add_loopback_address(inside)
        stack.callback(whole.outsider.run, "ip", "address", "delete", inside, "dev", "lo")
        a.netns.run("ip", "route", "add", inside, "via", f"{hosts}200")
        stack.callback(a.netns.run, "ip", "route", "delete", inside, "via", f"{hosts}200")
        a.inputs = replace(before, host_routes=frozenset([HostRoute(Prefix.parse(inside), "eth0")]))
        stack.callback(setattr, a, "inputs", before)
        a.reconcile()
        forward_port(a, inside)

        assert seen_source(whole.nodes[1].netns, whole.outsider, f"{hosts}1") == f"{hosts}1"


@pytest.mark.parametrize("has_policies", [False, True])
def test_pods_meet_at_the_addresses_of_their_nodes_only_without_policies(a, b, has_policies):
    """Each packet would count as an answer, so no ingress policy would apply."""
    port = 7100 + has_policies
    a.options(has_policies=has_policies)
    try:
        with (
            packets.udp_socket(a.pods[0].netns, port) as protected,
            packets.udp_socket(b.pods[0].netns, port) as other,
        ):
            # Else conntrack there would take the port for this packet.
            b.foreign("table inet early { chain c { type filter hook input priority 0; }; }")
            b.foreign(f"add rule inet early c udp dport {port} drop")
            protected.sendto(b"open", (b.underlay, port))
            other.sendto(b"enter", (a.underlay, port))

            assert bool(packets.received(protected)) is not has_policies
    finally:
        a.options(has_policies=False)
