"""Two processes of sleeve send each other only the messages of WireGuard."""

from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from services.sleeve.tests.packets import Tcp, udp
from services.sleeve.tests.sleeves import PATIENCE_S, Sleeve
from services.sleeve.tests.test_vxlan import POD_A, POD_B, in_vxlan
from weave_model.prefix import Prefix
from weave_model.wireguard import WireGuardPeer

PAYLOAD, HEADERS, PACKETS = 1300, 52, 40
CONTENT = b"".join(number.to_bytes(4, "big") for number in range(PACKETS * PAYLOAD // 4))
WHOLE = Tcp(POD_A, POD_B, 1000, CONTENT).packet()
# The kernel leaves the division and the checksum to the reader of the TUN device.
OFFLOAD = struct.pack("=BBHHHH", 1, 1, HEADERS, PAYLOAD, 20, 16)
THIRD = WireGuardPeer(bytes(range(32)), (Prefix.parse("10.40.0.99/32"),))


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

    def types(self) -> set[int]:
        return {int.from_bytes(message[:4], "little") for message in self.messages}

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


@contextmanager
def joined(tmp_path: Path, library: Path) -> Iterator[Ends]:
    """The first node knows the headers of VXLAN. The second one has sent nothing but a handshake,
    and knows a third node with one of the addresses."""
    a = Sleeve(tmp_path, library, "a", "10.32.0.0/16")
    b = Sleeve(tmp_path, library, "b", "10.40.0.0/16")
    between = Between()
    between.join(a, b)
    near, far = (end.getsockname()[1] for end in between.ends)
    b.start([replace(a.as_peer(), port=far), THIRD])
    a.start([replace(b.as_peer(), port=near)])
    first = in_vxlan(udp(POD_A, POD_B, b"probe"))
    a.send(first)
    assert b.receive()[1] == first
    try:
        yield a, b, between
    finally:
        a.close()
        b.close()
        between.close()


def answer(source: Sleeve, target: Sleeve) -> None:
    """Sends a packet with padding."""
    packet = udp(POD_B, POD_A, b"odd")
    source.send(packet)
    assert target.receive()[1] == packet


def transfer(source: Sleeve, target: Sleeve) -> None:
    """Sends a single packet and a GSO packet."""
    packet = udp(POD_A, POD_B, b"secret")
    source.send(packet)
    # After a restart, the last packet may arrive twice.
    while not target.receive()[1].endswith(packet):
        pass
    source.send(WHOLE, OFFLOAD)
    found = b""
    while len(found) < len(CONTENT):
        found += target.receive()[1][HEADERS:]
    assert found == CONTENT


def test_only_message_types_of_wireguard_are_sent(tmp_path: Path, library: Path) -> None:
    with joined(tmp_path, library) as (a, b, between):
        answer(b, a)
        transfer(a, b)
        answer(b, a)

    assert between.types() == {1, 2, 4}
    assert max(map(len, between.messages)) <= 1420 + 32
    assert not any(b"secret" in message for message in between.messages)
