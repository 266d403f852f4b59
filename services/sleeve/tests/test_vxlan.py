"""The process does the work of the VXLAN device for packets that come without VXLAN."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sleeve.tests.packets import Tcp, ip, udp
from services.sleeve.tests.sleeves import Sleeve
from services.sleeve.tests.test_tunnel import states

A, B = "10.32.0.1", "10.40.0.1"
POD_A, POD_B = "10.32.0.7", "10.40.0.7"
PORT = 6784
TCP = Tcp(POD_A, POD_B, 1000, b"content").packet()


def in_vxlan(packet: bytes, port: int = PORT, ends: tuple[str, str] = (A, B)) -> bytes:
    """What the VXLAN device of node A sends to node B (RFC 7348)."""
    ethernet = b"to-b..from-a" + struct.pack(">H", 0x86DD if packet[0] >> 4 == 6 else 0x0800)
    inner = struct.pack(">II", 8 << 24, 6784 << 8) + ethernet + packet
    return ip(*ends, 17, struct.pack(">HHHH", port, PORT, 8 + len(inner), 0) + inner)


@pytest.fixture
def new_ends(tmp_path: Path, library: Path) -> Iterator[tuple[Sleeve, Sleeve]]:
    a = Sleeve(tmp_path, library, "a", "10.32.0.0/16")
    b = Sleeve(tmp_path, library, "b", "10.40.0.0/16")
    a.start([b.as_peer()])
    b.start([a.as_peer()])
    yield a, b
    a.close()
    b.close()


@pytest.fixture
def ends(new_ends: tuple[Sleeve, Sleeve]) -> tuple[Sleeve, Sleeve]:
    """The first node has sent one packet in VXLAN."""
    a, b = new_ends
    first = in_vxlan(udp(POD_A, POD_B, b"probe"), port=40_000)
    a.send(first)
    assert b.receive()[1] == first
    return new_ends


@pytest.mark.parametrize("target", [POD_B, "10.40.255.255"])
def test_packet_gets_the_headers_of_vxlan(ends: tuple[Sleeve, Sleeve], target: str) -> None:
    a, b = ends

    a.send(udp(POD_A, target, b"bare"))

    assert b.receive()[1] == in_vxlan(udp(POD_A, target, b"bare"))


def test_router_learns_when_the_headers_are_known(new_ends: tuple[Sleeve, Sleeve]) -> None:
    a, _ = new_ends
    lacks = (peer.lacks_headers for state in states(a) for peer in state.peers)
    assert next(lacks)

    a.send(in_vxlan(TCP))

    assert not all(lacks)


def test_packet_of_tcp_arrives_without_vxlan(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends

    a.send(TCP)
    a.send(in_vxlan(TCP))

    assert [b.receive()[1], b.receive()[1]] == [TCP, TCP]


def test_packet_of_tcp_for_another_node_stays_in_vxlan(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    relayed = in_vxlan(Tcp("10.99.0.1", POD_A, 1, b"back").packet())

    a.send(relayed)

    assert b.receive()[1] == relayed


def test_pod_may_use_vxlan_itself(ends: tuple[Sleeve, Sleeve]) -> None:
    """It can neither change the headers of other packets, nor lose its own."""
    a, b = ends
    own = in_vxlan(TCP, ends=(POD_A, POD_B))

    a.send(own)
    a.send(udp(POD_A, POD_B, b"bare"))

    assert b.receive()[1] == in_vxlan(own)
    assert b.receive()[1] == in_vxlan(udp(POD_A, POD_B, b"bare"))


def test_pod_cannot_begin_a_tunnel(new_ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = new_ends

    a.send(in_vxlan(TCP, ends=(POD_A, B)))
    a.send(udp(POD_A, POD_B, b"bare"))

    assert b.receive()[1] == udp(POD_A, POD_B, b"bare")


def test_ipv6_stays_in_vxlan(ends: tuple[Sleeve, Sleeve]) -> None:
    """The route back uses the VXLAN device, and firewalld drops what arrives on another one."""
    a, b = ends
    packet = in_vxlan(Tcp("fd00:1::7", "fd00:2::7", 1000, b"content").packet())

    a.send(packet)

    assert b.receive()[1] == packet
