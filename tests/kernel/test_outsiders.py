"""A client outside the cluster gets the address of a node only after a DNAT."""

from __future__ import annotations

import socket
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.forgeries import dnat, other_container
from weave_model.prefix import Prefix
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel

PORT = 7000
LAN = (Prefix.parse("10.99.0.0/24"), Prefix.parse("fd99::/64"))
BEHIND = (Prefix.parse("172.29.0.0/24"), Prefix.parse("fd29::/64"))


@pytest.fixture(scope="module", autouse=True)
def _routes(shared):
    """The outsider sends all packets for pods to the first node."""
    shared.outsider.run("ip", "route", "replace", "10.32.0.0/12", "via", "10.99.0.1")
    shared.outsider.run("ip", "route", "replace", "fd00:32::/32", "via", "fd99::1")
    for node in shared.nodes:
        node.netns.run("ip", "addr", "add", f"fe80::9:{node.number}/64", "dev", "eth0", "nodad")


@pytest.fixture(autouse=True)
def _same_inputs_afterwards(whole):
    before = [node.inputs for node in whole.nodes]
    yield
    for node, inputs in zip(whole.nodes, before, strict=True):
        node.inputs = inputs


@pytest.fixture(params=["10.99.0.", "fd99::"])
def hosts(request):
    return request.param


def address_of(pod, hosts):
    return pod.ip6 if ":" in hosts else pod.ip


def overlay_of(node, hosts):
    return str(node.inputs.overlay[":" in hosts]).partition("/")[0]


def seen_source(client, pod, address, *, source="", port=PORT):
    """The source that the pod sees, if the datagram arrives. Its answer must return."""
    family = packets.family_of(address)
    with (
        packets.udp_socket(pod.netns, port, family) as server,
        client.call(lambda: socket.socket(family, socket.SOCK_DGRAM)) as sender,
    ):
        sender.bind((source, 0))
        sender.settimeout(2)
        sender.sendto(b"?", (address, port))
        if (got := packets.received(server)) is None:
            return None
        server.sendto(b"!", got[1])
        assert sender.recv(1) == b"!"
        return got[1][0]


def dropped(node, reason):
    return node.netns.call(node.kernel.dropped)[reason]


def test_routed_client_reaches_only_the_pods_of_the_first_node(whole, a, b, hosts):
    near, far, before = a.pods[0], b.pods[0], dropped(a, "outsiders")

    assert seen_source(whole.outsider, near, address_of(near, hosts)) == f"{hosts}200"
    assert seen_source(whole.outsider, far, address_of(far, hosts)) is None
    assert dropped(a, "outsiders") == before + 1


def test_routed_client_passes_for_the_node_without_the_rule(whole, a, b, hosts):
    a.forget_rule("guard_fwd", "from_outside")

    seen = seen_source(whole.outsider, b.pods[0], address_of(b.pods[0], hosts))

    assert seen == overlay_of(a, hosts)


def test_listed_client_never_has_the_address_of_the_node(whole, a, b, hosts):
    """The first node tracks packets to the port of the tunnel, and would masquerade them."""
    far = b.pods[0]
    for node in (a, b):
        node.options(settings=Settings(non_masquerade_cidrs=LAN))

    assert seen_source(whole.outsider, far, address_of(far, hosts)) == f"{hosts}200"
    assert seen_source(whole.outsider, far, address_of(far, hosts), port=6784) is None


@pytest.mark.parametrize("masquerade", ["", "masquerade"], ids=["host port", "kube-proxy"])
def test_translated_client_reaches_a_pod_of_another_node(whole, a, b, hosts, masquerade):
    family, target = "ip6" if ":" in hosts else "ip", address_of(b.pods[0], hosts)
    a.foreign(dnat(target, "prerouting", f"udp dport {PORT}", masquerade=masquerade, family=family))

    assert seen_source(whole.outsider, b.pods[0], f"{hosts}1") == overlay_of(a, hosts)


@pytest.mark.parametrize("is_direct", [False, True], ids=["tunnel", "direct"])
def test_masquerade_of_another_runtime_gives_no_address_of_the_node(a, b, is_direct):
    for node, other in ((a, b), (b, a)) if is_direct else ():
        node.options(settings=Settings(direct=True))
        node.expect_direct(other.name)
        node.route(other, Path(PathKind.DIRECT, link="eth0"))

    with other_container(a) as container:
        assert seen_source(container, b.pods[0], b.pods[0].ip) is None
        assert seen_source(a.pods[0].netns, b.pods[0], b.pods[0].ip) == a.pods[0].ip
        a.netns.run("ip", "link", "del", "others0")


def test_plain_host_carries_a_routed_client_to_other_hosts(whole, a, b, hosts):
    a.options(is_plain_host=True)

    seen = seen_source(whole.outsider, b.pods[0], address_of(b.pods[0], hosts))

    assert seen == overlay_of(a, hosts)


def test_client_of_a_gateway_has_the_address_of_that_pod(a, b, hosts):
    gateway, far = a.pods[1], b.pods[0]
    client = "fd29::7" if ":" in hosts else "172.29.0.7"
    first, second = a.inputs.ports
    a.inputs = replace(a.inputs, ports=(first, replace(second, behind=BEHIND)))
    a.reconcile()
    gateway.netns.add_loopback_address(client)
    route = [client, "via", address_of(gateway, hosts), "dev", gateway.record.link, "onlink"]
    a.netns.run("ip", "route", "replace", *route)

    near = seen_source(gateway.netns, a.pods[0], address_of(a.pods[0], hosts), source=client)
    seen = seen_source(gateway.netns, far, address_of(far, hosts), source=client)

    assert (near, seen) == (client, address_of(gateway, hosts))


@pytest.mark.parametrize("number", [0, 1], ids=["first node", "other node"])
@pytest.mark.parametrize("name", ["node", "peer", "overlay", "far overlay", "pod", "far pod"])
def test_outsider_cannot_use_an_address_of_the_cluster(whole, a, c, hosts, number, name):
    if ":" in hosts:
        a.add_peer("fd99::3")
        a.reconcile()
    source = {
        "node": f"{hosts}1",
        "peer": f"{hosts}3",
        "overlay": overlay_of(a, hosts),
        "far overlay": overlay_of(c, hosts),
        "pod": address_of(a.pods[1], hosts),
        "far pod": address_of(c.pods[0], hosts),
    }[name]
    pod = whole.nodes[number].pods[0]
    make = packets.udp6_packet if ":" in hosts else packets.udp_packet
    (link,) = a.netns.ip_json("link", "show", "eth0")
    mac = bytes.fromhex(link["address"].replace(":", ""))
    packet = make(source, address_of(pod, hosts), PORT, b"forged")

    with packets.udp_socket(pod.netns, PORT, packets.family_of(hosts)) as server:
        packets.send_frame(whole.outsider, "eth0", packets.frame(b"\x02\0\0\0\0\x55", mac, packet))

        assert packets.received(server) is None
