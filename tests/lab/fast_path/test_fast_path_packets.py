"""Packets on the fast path arrive as on the normal path, and only those of the connection itself
(docs/adr/0022)."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

from tests.kernel.namespaces import Netns
from tests.kernel.packets import frame, frames, packet_socket, udp6_packet, udp_packet, vxlan
from tests.lab.fast_path.test_fast_path import ON, SOON_S, fast_path, forwarded, rule
from tests.lab.spaces import (
    connected,
    datagrams,
    exchange,
    host,
    inside,
    mac,
    repeated,
    underlay,
)
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod

pytestmark = pytest.mark.lab

RANGE = "10.32.0.0/16,fd00:32::/64"
TUNNEL = "vxlan-6784"
# `udp_packet` sends from here.
SOURCE_PORT, PORT = 40000, 7000
SERVICES = {socket.AF_INET: "10.96.0.10", socket.AF_INET6: "fd00:96::10"}
NESTED = "192.168.7.{}"
GATEWAY = bytes.fromhex("0eeeeeeeee01")
BURST = 50
# Packets of one connection.
ENOUGH = 20
LEASE_S = 0.1
# Linux sends the first packet after this time, if a program asks for such packets.
KEEPALIVE_S = 7200


@dataclass(frozen=True, slots=True)
class Site:
    """The lab with two pods on the first node and one on the second."""

    lab: Lab
    near: Pod
    beside: Pod
    far: Pod


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    spec = LabSpec(name="t-fast-packets", nodes=2, address_range=RANGE, environment=ON)
    with Lab.up(spec) as lab:
        n1, n2 = lab.nodes()
        made = Site(lab, n1.add_pod("a"), n1.add_pod("b"), n2.add_pod("c"))
        wait_until(lambda: not any(fast_path(n)["Reason"] for n in lab.nodes()), SOON_S)
        yield made


@pytest.fixture(scope="module", params=[socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
def known(request: pytest.FixtureRequest, site: Site) -> Iterator[socket.socket]:
    """The near end of a UDP connection that the fast path knows."""
    family: int = request.param
    with (
        datagrams(site.near, family, SOURCE_PORT) as near,
        datagrams(site.far, family, PORT) as far,
    ):
        near.connect(far.getsockname())

        def is_fast() -> bool:
            for _ in range(BURST):
                near.send(b"question")
                far.sendto(b"answer", far.recvfrom(100)[1])
                near.recv(100)
            return passed(site, lambda: [near.send(b"x") for _ in range(BURST)])[1] < BURST

        wait_until(is_fast, SOON_S)
        yield near


def passed(site: Site, send: Callable[[], object]) -> tuple[list[bytes], int]:
    """The frames that arrive in the far pod, and how many packets took the normal path."""
    n1 = site.lab.node("n1")
    rule(n1, "normal", f"udp dport {PORT} counter")
    with packet_socket(inside(site.far), "eth0") as end:
        send()
        arrived = [data for data in frames(end) if is_to(data, PORT)]
    normal = forwarded(n1, "normal")
    n1.exec(["nft", "delete table inet normal"])
    return arrived, normal


def is_to(data: bytes, port: int) -> bool:
    """Whether a frame is a datagram to this port."""
    start = 14 + (20 if data[12:14] == b"\x08\0" else 40)
    return data[start + 2 : start + 4] == port.to_bytes(2, "big")


@pytest.mark.parametrize("congestion", range(4))
def test_a_packet_arrives_as_on_the_normal_path(
    site: Site, known: socket.socket, congestion: int
) -> None:
    if known.family == socket.AF_INET:
        known.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, congestion)
    else:
        known.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_TCLASS, congestion)

    arrived, normal = passed(site, lambda: [known.send(b"x") for _ in range(BURST)])

    assert len(arrived) == BURST
    assert 0 < normal < BURST
    assert len({without_number(data) for data in arrived}) == 1


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_a_rule_that_changes_packets_changes_all(
    site: Site, known: socket.socket, node: str
) -> None:
    kind = "ip6" if known.family == socket.AF_INET6 else "ip"
    rule(site.lab.node(node), "marks", f"{kind} dscp set 10")

    arrived, _ = passed(site, lambda: [known.send(b"x") for _ in range(BURST)])

    site.lab.node(node).exec(["nft", "delete table inet marks"])
    assert {service_code(data) for data in arrived} == {10}


def service_code(data: bytes) -> int:
    """The DSCP of the packet in a frame."""
    word = int.from_bytes(data[14:16], "big")
    return (word >> 2 if data[12:14] == b"\x08\0" else word >> 6) & 0x3F


def without_number(data: bytes) -> bytes:
    """A frame without the number of an IPv4 packet. Its checksum is checked."""
    if data[12:14] != b"\x08\0":
        return data
    words = [int.from_bytes(data[at : at + 2], "big") for at in range(14, 34, 2)]
    assert sum(words) % 0xFFFF == 0
    return data[:18] + data[20:24] + data[26:]


def test_no_other_pod_can_use_a_connection(site: Site, known: socket.socket) -> None:
    source, target = known.getsockname()[0], known.getpeername()[0]
    own, other = mac(inside(site.near), "eth0"), mac(inside(site.beside), "eth0")
    make = udp6_packet if known.family == socket.AF_INET6 else udp_packet
    real = make(source, target, PORT, b"real")
    forged = make(source, target, PORT, b"forged")

    with (
        packet_socket(inside(site.near), "eth0") as near,
        packet_socket(inside(site.beside), "eth0") as beside,
    ):

        def send() -> None:
            for _ in range(BURST):
                near.send(frame(own, GATEWAY, real))
                near.send(frame(other, GATEWAY, forged))
                near.send(frame(own, other, forged))
                beside.send(frame(other, GATEWAY, forged))
                beside.send(frame(own, GATEWAY, forged))

        arrived, normal = passed(site, send)

    assert normal < BURST
    assert [data[-4:] for data in arrived] == [b"real"] * BURST


def test_only_peers_can_send_into_a_connection(site: Site, known: socket.socket) -> None:
    n1, n2 = site.lab.nodes()
    make = udp6_packet if known.family == socket.AF_INET6 else udp_packet
    packet = make(known.getsockname()[0], known.getpeername()[0], PORT, b"x")
    tunnelled = vxlan(frame(mac(host(n1), TUNNEL), mac(host(n2), TUNNEL), packet))

    def arrived(space: Netns) -> int:
        def send() -> None:
            with space.call(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sender:
                # The fast path takes only packets without an outer checksum.
                sender.setsockopt(socket.SOL_SOCKET, 11, 1)
                for _ in range(BURST):
                    known.send(b"own")
                    sender.sendto(tunnelled, (n2.layout.address, 6784))

        return len(passed(site, send)[0])

    assert arrived(underlay(site.lab)) == BURST
    assert arrived(host(n1)) == 2 * BURST


@pytest.mark.parametrize("family", SERVICES, ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("counter", ["Sent", "Local"])
def test_data_through_a_service_arrives_unchanged(
    site: Site, family: socket.AddressFamily, counter: str
) -> None:
    n1 = site.lab.node("n1")
    backend = site.far if counter == "Sent" else site.beside
    address = backend.addresses[family == socket.AF_INET6]
    kind, end = ("ip6", f"[{address}]") if family == socket.AF_INET6 else ("ip", address)
    translated = f"{kind} daddr {SERVICES[family]} tcp dport 80 dnat {kind} to {end}:{PORT}"
    chain = f"chain c {{ type nat hook prerouting priority -100; {translated}; }}"
    assert not n1.exec(["nft", f"table inet service {{ {chain}; }}"]).stderr
    before = int(fast_path(n1)[counter])

    def is_fast() -> bool:
        exchange(near, far)
        return int(fast_path(n1)[counter]) > before + ENOUGH

    with connected(site.near, backend, SERVICES[family], 80, PORT) as (near, far):
        wait_until(is_fast, SOON_S)

    n1.exec(["nft", "delete table inet service"])


def test_an_idle_connection_stays_known(site: Site) -> None:
    """Connection tracking may have seen data, and not its acknowledgement."""
    with connected(site.near, site.far, site.far.address, PORT, PORT) as (near, far):
        for _ in range(10):
            renewed = time.monotonic() + 3 * LEASE_S
            while time.monotonic() < renewed:
                for sender, receiver in ((near, far), (far, near)):
                    sender.sendall(b"text")
                    receiver.recv(100)

            for node in site.lab.nodes():
                assert known_for_s(node, PORT) > KEEPALIVE_S


def known_for_s(node: Node, port: int) -> int:
    """How long an idle connection to this port stays known to a node."""
    listed = node.exec(["cat", "/proc/net/nf_conntrack"]).stdout.splitlines()
    (line,) = (each for each in listed if f"dport={port} " in each and "ESTABLISHED" in each)
    return int(line.split()[4])


def test_a_tunnel_between_pods_works(site: Site) -> None:
    """The kernel cannot put its packets into a second tunnel on the fast path."""
    n1 = site.lab.node("n1")
    ends = site.near, site.far
    # Both directions must be one flow. The option `srcport` cannot select a single port on all
    # kernels. `udp sport set` would spoil the checksum of a packet whose inner one is offloaded.
    chain = "type filter hook output priority 0; udp dport 4789 @th,0,16 set 4789 @th,48,16 set 0"
    for number, (pod, other) in enumerate((ends, ends[::-1])):
        inside(pod).run("nft", f"table inet one_port {{ chain c {{ {chain}; }}; }}")
        remote = ["remote", other.address, "dstport", "4789", "noudpcsum"]
        inside(pod).run("ip", "link", "add", "nested", "type", "vxlan", "id", "7", *remote)
        inside(pod).run("ip", "addr", "add", f"{NESTED.format(number + 1)}/24", "dev", "nested")
        inside(pod).run("ip", "link", "set", "nested", "mtu", "1300", "up")
    rule(n1, "nested", "udp dport 4789 ct status assured counter")

    def is_assured() -> bool:
        exchange(near, far)
        return "packets 0" not in n1.exec(["nft", "list table inet nested"]).stdout

    with connected(site.near, site.far, NESTED.format(2), PORT, PORT) as (near, far):
        wait_until(is_assured, SOON_S)
        before = repeated(near)
        exchange(near, far)

        assert repeated(near) - before < ENOUGH
