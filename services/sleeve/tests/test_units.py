"""A path over TCP carries up to 64 KiB of a connection in one message, if both processes can.
Other packets between them take AES on any path."""

from __future__ import annotations

import ctypes
import socket
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.sleeve.tests.library import LIBRARY
from services.sleeve.tests.packets import Tcp, is_intact, udp
from services.sleeve.tests.sleeves import PATIENCE_S, Sleeve
from services.sleeve.tests.test_vxlan import POD_A, POD_B, in_vxlan
from weave_model.prefix import Prefix
from weave_model.wireguard import WireGuardPeer
from weave_sleeve.tunnel import socket_address

PAYLOAD, HEADERS, PACKETS = 1300, 52, 40
CONTENT = b"".join(number.to_bytes(4, "big") for number in range(PACKETS * PAYLOAD // 4))
WHOLE = Tcp(POD_A, POD_B, 1000, CONTENT).packet()
# The kernel leaves the division and the checksum to the reader of the TUN device.
OFFLOAD = struct.pack("=BBHHHH", 1, 1, HEADERS, PAYLOAD, 20, 16)
DATA, UNIT, AES = b"\4\0\0\0", b"\5\0\0\0", b"\6\0\0\0"
OFFER_UNITS, OFFER_AES = 4, 8


class Between:
    """Passes datagrams on between two nodes, as a path over TCP does. Both send to it."""

    def __init__(self) -> None:
        self.messages: list[bytes] = []
        self.ends = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2)]
        for end in self.ends:
            end.bind(("127.0.0.1", 0))
        self._threads: list[threading.Thread] = []

    def join(self, *nodes: Sleeve) -> None:
        for end, node in zip(self.ends, nodes, strict=True):
            end.connect(("127.0.0.1", node.port))
        for source, target in (self.ends, self.ends[::-1]):
            self._threads.append(threading.Thread(target=self._copy, args=(source, target)))
            self._threads[-1].start()

    def close(self) -> None:
        for end in self.ends:
            end.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(PATIENCE_S)
        for end in self.ends:
            end.close()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        while datagram := source.recv(1 << 16):
            self.messages.append(datagram)
            target.send(datagram)


Ends = tuple[Sleeve, Sleeve, Between]


@pytest.fixture
def ends(tmp_path: Path, library: Path) -> Iterator[Ends]:
    """The first node knows the headers of VXLAN. The second one has sent nothing but a handshake,
    and knows a third node with one of the addresses."""
    a = Sleeve(tmp_path, library, "a", "10.32.0.0/16")
    b = Sleeve(tmp_path, library, "b", "10.40.0.0/16")
    between = Between()
    between.join(a, b)
    near, far = (end.getsockname()[1] for end in between.ends)
    third = WireGuardPeer(bytes(range(32)), (Prefix.parse("10.40.0.99/32"),))
    b.start([replace(a.as_peer(), port=far), third])
    a.start([replace(b.as_peer(), port=near)])
    first = in_vxlan(udp(POD_A, POD_B, b"probe"))
    a.send(first)
    assert b.receive()[1] == first
    yield a, b, between
    a.close()
    b.close()
    between.close()


def answer(source: Sleeve, target: Sleeve) -> None:
    """Sends a packet with padding."""
    packet = udp(POD_B, POD_A, b"odd")
    source.send(packet)
    assert target.receive()[1] == packet


def test_connection_leaves_in_units_after_the_peer_has_said_that_it_reads_them(ends: Ends) -> None:
    a, b, between = ends

    a.send(WHOLE, OFFLOAD)
    found = b""
    while len(found) < len(CONTENT):
        found += b.receive()[1][HEADERS:]
    assert found == CONTENT
    assert all(message.startswith(DATA) for message in between.messages[-PACKETS:])

    answer(b, a)
    a.send(WHOLE, OFFLOAD)
    offload, packet = b.receive()

    assert offload == OFFLOAD
    assert packet[HEADERS:] == CONTENT
    assert between.messages[-1].startswith(UNIT)


def test_packets_take_aes_after_the_peer_has_said_that_it_reads_it(ends: Ends) -> None:
    """The next process continues with it."""
    a, b, between = ends
    packet = udp(POD_A, POD_B, b"secret")
    assert between.messages[-1].startswith(DATA)

    answer(b, a)
    a.kill()
    a.start([replace(b.as_peer(), port=between.ends[0].getsockname()[1])])
    a.send(packet)

    assert b.receive()[1].endswith(packet)
    assert between.messages[-1].startswith(AES)
    assert b"secret" not in between.messages[-1]


def test_connection_with_small_packets_leaves_in_one_message_each(ends: Ends) -> None:
    """The receiver could get thousands of packets from one unit."""
    a, b, between = ends
    answer(b, a)
    small = 200
    offload = struct.pack("=BBHHHH", 1, 1, HEADERS, small, 20, 16)

    a.send(Tcp(POD_A, POD_B, 1000, CONTENT[: 10 * small]).packet(), offload)
    found = b""
    while len(found) < 10 * small:
        found += b.receive()[1][HEADERS:]

    assert found == CONTENT[: 10 * small]
    assert all(message.startswith(AES) for message in between.messages[-10:])


def test_unit_for_another_node_becomes_packets_in_vxlan(ends: Ends) -> None:
    a, b, _ = ends
    answer(b, a)

    a.send(Tcp(POD_A, "10.40.0.99", 1000, CONTENT).packet(), OFFLOAD)

    inner = [b.receive()[1][50:] for _ in range(PACKETS)]
    assert b"".join(packet[HEADERS:] for packet in inner) == CONTENT
    assert all(map(is_intact, inner))


@pytest.mark.parametrize(
    ("host", "expected"),
    [("127.0.0.1", True), ("192.0.2.1", False), ("2001:db8::1", False), ("::1", False)],
)
@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_units_take_only_paths_over_tcp(
    family: socket.AddressFamily, host: str, expected: bool
) -> None:
    """These begin on the loopback device. On the way, a unit would be many fragments."""
    address = socket_address(family, host, 6785).ljust(28, b"\0")

    offer = ctypes.CDLL(str(LIBRARY)).offer_for(address) & 0xFF

    assert offer == OFFER_AES | OFFER_UNITS * expected


@pytest.mark.slow
def test_next_process_sends_the_unit_of_a_killed_one(ends: Ends) -> None:
    a, b, between = ends
    peer = replace(b.as_peer(), port=between.ends[0].getsockname()[1])
    for number in range(40):
        # A killed process may deliver this packet twice.
        b.send(offer := udp(POD_B, POD_A, b"%03d" % number))
        while a.receive()[1] != offer:
            pass
        content = bytes([number]) + CONTENT

        a.send(Tcp(POD_A, POD_B, 1000, content).packet(), OFFLOAD)
        end = time.perf_counter() + number * 3e-6
        while time.perf_counter() < end:
            pass
        a.kill()
        a.start([peer])

        while b.receive()[1][HEADERS:] != content:
            pass
