"""A process without root on a node reaches pods, but cannot send as one."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.cluster import cluster
from tests.kernel.forgeries import PORT, dnat
from tests.sleeve.nodes import encrypting_nodes
from weave_router.core import naming
from weave_router.core.planner.inputs import Share
from weave_router.features.multicast.core import rules as multicast
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

NOBODY = 65534
SPARE_PORT, TUNNEL_PORT = 6783, 6784
_UDP_SEGMENT, _IP_FREEBIND = 103, 15


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def shared(request):
    """Two nodes that take VXLAN at both ports."""
    with cluster(2, underlay6=request.param) as made:
        a, b = made.nodes
        assert a.pods[0].ping(b.pods[0].ip, count=1, options=("-W", "3"))
        yield made


def user_socket(node, address, kind=socket.SOCK_DGRAM):
    """A socket of the user nobody. The owner belongs to the thread, which ends afterwards."""

    def make():
        ctypes.CDLL(None).setfsuid(NOBODY)
        return socket.socket(packets.family_of(address), kind)

    made = node.netns.call(make)
    assert os.fstat(made.fileno()).st_uid == NOBODY
    made.settimeout(2)
    return made


def text(prefix):
    return str(prefix).partition("/")[0]


def underlay(node):
    return text(node.peer.underlay[0])


def forgery_arrives(sender, target, source, place, *, behind=b""):
    """Whether the first pod of `target` gets a datagram that a user has wrapped in VXLAN."""
    inner = packets.udp_packet(source, target.pods[0].ip, PORT, b"forged")
    data = packets.vxlan(packets.frame(b"\x02\0\0\0\0\x55", naming.tunnel_mac(target.name), inner))
    with packets.udp_socket(target.pods[0].netns, PORT) as listener:
        if behind:
            sender.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, len(data))
            data = behind.ljust(len(data), b"\0") + data
        with contextlib.suppress(PermissionError):
            sender.sendto(data, place)
        return packets.received(listener) is not None


def spoofed(node):
    return node.netns.call(node.kernel.dropped)["spoofed"]


@pytest.mark.parametrize("port", [TUNNEL_PORT, SPARE_PORT])
def test_user_cannot_write_into_the_tunnel_of_a_peer(a, b, port):
    place, before = (underlay(b), port), spoofed(a)
    with user_socket(a, place[0]) as sender:
        assert not forgery_arrives(sender, b, a.pods[0].ip, place)
        assert spoofed(a) == before + 1

        a.forget_rule("guard_out", "from_user")
        assert forgery_arrives(sender, b, a.pods[0].ip, place)


def test_user_cannot_hide_a_tunnel_packet_behind_another_datagram(a, b):
    with user_socket(a, underlay(b)) as sender:
        place, before = (underlay(b), TUNNEL_PORT), spoofed(a)

        assert not forgery_arrives(sender, b, a.pods[0].ip, place, behind=b"weav")
        assert spoofed(a) == before + 1


@pytest.mark.parametrize("way", ["second address", "service"])
def test_user_cannot_reach_the_tunnel_by_another_address(a, b, way):
    is_ipv6 = ":" in underlay(b)
    other = "fd99::77" if is_ipv6 else "10.99.0.77"
    place = other, TUNNEL_PORT
    if way == "service":
        to = f"[{underlay(b)}]" if is_ipv6 else underlay(b)
        a.foreign(dnat(f"{to}:6784", "output", "udp dport 53", family="ip6" if is_ipv6 else "ip"))
        place = other, 53
    else:
        b.netns.run("ip", "address", "replace", other, "dev", "eth0", *["nodad"] * is_ipv6)
        assert a.netns.ping(other, count=1, options=("-W", "3"))

    with user_socket(a, other) as sender:
        assert not forgery_arrives(sender, b, a.pods[0].ip, place)

        a.forget_rule("user_leaving", "user_to_others")
        assert forgery_arrives(sender, b, a.pods[0].ip, place)
    b.netns.run("ip", "address", "delete", other, "dev", "eth0", check=False)


@pytest.mark.parametrize("port", [TUNNEL_PORT, SPARE_PORT])
def test_user_cannot_write_into_the_tunnel_of_its_own_node(a, b, port):
    """In IPv6 it can send from the address of a peer."""
    with user_socket(a, underlay(a)) as sender:
        if ":" in underlay(a):
            sender.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
            sender.bind((underlay(b), 0))

        assert not forgery_arrives(sender, a, b.pods[0].ip, (underlay(a), port))

        a.forget_rule("users", "user_leaving")
        a.forget_rule("guard_out", "from_user")
        is_open = forgery_arrives(sender, a, b.pods[0].ip, (underlay(a), port))
        assert is_open is (":" in underlay(a))


def test_user_cannot_bind_the_ipv6_address_of_a_pod(a, b):
    def arrives():
        with contextlib.suppress(PermissionError):
            sender.sendto(b"forged", (b.pods[0].ip6, PORT))
        return packets.received(listener) is not None

    with (
        user_socket(a, "::") as sender,
        packets.udp_socket(b.pods[0].netns, PORT, socket.AF_INET6) as listener,
    ):
        sender.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        sender.bind((a.pods[0].ip6, 0))
        assert not arrives()

        a.forget_rule("from_user", "address of a pod")
        assert arrives()


def test_user_cannot_write_into_the_tunnel_of_multicast(a, b):
    before = a.inputs
    a.inputs = replace(before, shares=(*before.shares, Share(multicast.addition)))
    a.reconcile()
    a.inputs = before

    for address in map(text, b.inputs.overlay):
        with user_socket(a, address) as sender, pytest.raises(PermissionError):
            sender.sendto(packets.vxlan(bytes(50), 1), (address, multicast.PORT))


def assert_user_talks(node, pod, address):
    family = packets.family_of(address)
    with (
        pod.netns.call(lambda: socket.create_server(("", PORT), family=family)) as server,
        user_socket(node, address, socket.SOCK_STREAM) as client,
    ):
        client.connect((address, PORT))
        client.sendall(bytes(20_000))
        with server.accept()[0] as far:
            far.settimeout(2)
            assert far.makefile("rb").read(20_000) == bytes(20_000)


@pytest.mark.parametrize("is_spare", [False, True], ids=["usual port", "fallback port"])
@pytest.mark.parametrize(
    "foreign",
    [
        "hook output priority -150; meta mark set 7",
        "hook postrouting priority 300; meta mark set 7",
        "hook output priority -310; udp dport 6783-6784 ct zone set 7",
        "hook output priority -150; meta mark != 0 drop",
    ],
)
def test_user_reaches_pods_beside_the_rules_of_others(a, b, foreign, is_spare):
    a.inputs = with_path(a.inputs, b.name, on_fallback_port=is_spare)
    a.reconcile()
    a.foreign(f"table inet other {{ chain c {{ type filter {foreign}; }}; }}")

    for address in (b.pods[0].ip, b.pods[0].ip6):
        assert_user_talks(a, b.pods[0], address)


def test_user_reaches_a_pod_through_a_service(a, b):
    a.foreign(dnat(b.pods[0].ip, "output", "ip daddr 10.96.0.1"))

    assert_user_talks(a, b.pods[0], "10.96.0.1")


def test_user_answers_a_client_that_has_the_port_of_the_tunnel(whole, a):
    family = packets.family_of(underlay(a))
    with (
        user_socket(a, underlay(a)) as server,
        packets.udp_socket(whole.outsider, TUNNEL_PORT, family) as client,
    ):
        server.bind(("", PORT))
        client.sendto(b"?", (underlay(a), PORT))
        server.sendto(bytes(500), server.recvfrom(1)[1])

        assert client.recv(500) == bytes(500)


def test_user_cannot_write_into_an_encrypted_tunnel():
    with encrypting_nodes() as (made, _):
        a, b = made.nodes
        for address in (b.pods[0].ip, b.pods[0].ip6):
            assert_user_talks(a, b.pods[0], address)
        with user_socket(a, b.overlay) as sender:
            assert not forgery_arrives(sender, b, a.pods[0].ip, (b.overlay, TUNNEL_PORT))

            a.forget_rule("guard_out", "from_user")
            assert forgery_arrives(sender, b, a.pods[0].ip, (b.overlay, TUNNEL_PORT))
