"""Pods reach the ports of the mesh on hosts that are no nodes, and on no address of a node."""

import contextlib
import socket
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.cluster import cluster
from tests.kernel.forgeries import PORT, dnat
from tests.kernel.test_users import forgery_arrives, underlay, user_socket

pytestmark = pytest.mark.kernel

TCP_PORT, UDP_PORTS = 6783, range(6783, 6787)
# It looks like VXLAN, as that of a pod with a tunnel of its own.
DATAGRAM = packets.vxlan(bytes(100))


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def shared(request):
    """The second node also has an address that it does not publish."""
    with cluster(2, underlay6=request.param) as made:
        a, b = made.nodes
        b.netns.run("ip", "address", "add", host(b, 77), "dev", "eth0", *["nodad"] * request.param)
        for number in (77, 200):
            assert a.pods[0].ping(host(a, number), count=1, options=("-W", "3"))
        yield made


def host(node, number):
    return f"fd99::{number}" if ":" in underlay(node) else f"10.99.0.{number}"


def is_answered(near, target, far):
    with contextlib.suppress(PermissionError):
        near.sendto(DATAGRAM, target)
    if question := packets.received(far):
        far.sendto(*question)
    return bool(question and packets.received(near))


def reached_ports(whole, near):
    outside, found = host(whole.nodes[0], 200), []
    for port in UDP_PORTS:
        with packets.udp_socket(whole.outsider, port, near.family) as far:
            found += [port] * is_answered(near, (outside, port), far)
    return found


def test_pod_reaches_the_ports_of_an_outside_host(whole, a):
    pod, outside = a.pods[0].netns, host(a, 200)

    with packets.udp_socket(pod, family=packets.family_of(outside)) as near:
        assert reached_ports(whole, near) == list(UDP_PORTS)
    assert packets.connects(pod, whole.outsider, outside, TCP_PORT)


def test_process_without_root_reaches_them(whole, a):
    with user_socket(a, underlay(a)) as near:
        assert reached_ports(whole, near) == list(UDP_PORTS)


def test_pod_reaches_them_through_a_service(whole, a):
    outside = host(a, 200)
    ip, service = ("ip6", "fd00:96::9") if ":" in outside else ("ip", "10.96.0.9")
    a.foreign(dnat(outside, "prerouting", f"{ip} daddr {service}", family=ip))

    assert packets.connects(a.pods[0].netns, whole.outsider, service, TCP_PORT)


@pytest.mark.parametrize(("port", "behind"), [(6783, b""), (6784, b""), (6784, b"harmless")])
def test_pod_cannot_write_into_the_tunnel_at_an_unpublished_address(a, b, port, behind):
    place = host(a, 77), port

    with packets.udp_socket(a.pods[0].netns, family=packets.family_of(place[0])) as sender:
        assert not forgery_arrives(sender, b, a.pods[1].ip, place, behind=behind)

        b.forget_rule("mesh_in", "drop")
        assert forgery_arrives(sender, b, a.pods[1].ip, place, behind=behind)


def test_host_that_raises_the_ttl_opens_no_way_into_the_tunnel(a, b):
    place = host(a, 77), 6784
    rules = "type filter hook postrouting priority -150; ip ttl set 64; ip6 hoplimit set 64"
    a.foreign(f"table inet t {{ chain c {{ {rules}; }}; }}")

    with packets.udp_socket(a.pods[0].netns, family=packets.family_of(place[0])) as sender:
        assert not forgery_arrives(sender, b, a.pods[1].ip, place)


def test_ports_stay_closed_while_a_peer_does_not_check_the_ttl(whole, a):
    pod, outside = a.pods[0].netns, host(a, 200)
    family = packets.family_of(outside)
    a.inputs = replace(a.inputs, peers_check_ttl=False)
    a.reconcile()
    try:
        with packets.udp_socket(pod, family=family) as near:
            near.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 5)
            assert reached_ports(whole, near) == [6785, 6786]
        assert not packets.connects(pod, whole.outsider, outside, TCP_PORT)
    finally:
        a.inputs = replace(a.inputs, peers_check_ttl=True)
        a.reconcile()


def test_pod_answers_an_outside_client_that_has_the_port_of_the_tunnel(whole, a):
    family = packets.family_of(underlay(a))
    ip, address = ("ip6", a.pods[0].ip6) if ":" in underlay(a) else ("ip", a.pods[0].ip)
    a.foreign(dnat(address, "prerouting", f"udp dport {PORT}", family=ip))

    with (
        packets.udp_socket(whole.outsider, 6784, family) as client,
        packets.udp_socket(a.pods[0].netns, PORT, family) as server,
    ):
        assert is_answered(client, (underlay(a), PORT), server)
