"""Reports of the packet loops that come after the core has moved on, or that an attacker causes.
The loops do not run."""

from __future__ import annotations

import mmap
import os
import random
import socket
import struct
import time
from collections.abc import Iterator

import pytest

from services.sleeve.tests.library import CIPHERS, LIBRARY
from services.sleeve.tests.packets import NO_OFFLOAD, udp
from weave_model.prefix import Family, Prefix
from weave_model.wireguard import WireGuardPeer, WireGuardSetup
from weave_runtime.filesystem import memory_files
from weave_sleeve.core.indices import PLACES
from weave_sleeve.core.messages import CookieReply, Initiation, Response, decode, encode
from weave_sleeve.packet_loops import Event, Kind, PacketLoops
from weave_sleeve.tunnel import MOST_BLOCKS, Tunnel, host_and_port, socket_address

DATA_MESSAGE = 4
FRAME = NO_OFFLOAD + udp("10.32.0.1", "10.40.0.1", b"text")


class End:
    """A tunnel whose datagrams the test carries."""

    def __init__(self, name: str, block: str) -> None:
        self.private = name.encode() * 32
        self.block = Prefix.parse(block)
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind(("127.0.0.1", 0))
        self.udp.settimeout(30)
        self._events, self._reports = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._table = memory_files.create(name)
        self._tun, self._kernel = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._tun.setblocking(False)
        descriptors = (each.fileno() for each in (self._tun, self.udp, self._reports))
        self._loops = PacketLoops(str(LIBRARY), self._table, *descriptors)
        self._loops.private_key = self.private

    @property
    def table_blocks(self) -> int:
        """The memory that the table really takes, in blocks of 512 bytes."""
        return os.fstat(self._table).st_blocks

    @property
    def as_peer(self) -> WireGuardPeer:
        key, port = CIPHERS.key_pair(self.private).public, self.udp.getsockname()[1]
        return WireGuardPeer(key, (self.block,), "127.0.0.1", port)

    def know(self, *others: WireGuardPeer) -> None:
        """A new process begins, and continues with the sessions of the last one."""
        setup = WireGuardSetup("", 1420, others)
        draw = random.Random(1).randbytes
        self.tunnel = Tunnel(self._loops, CIPHERS, setup, socket.AF_INET, draw)

    def report(self, kind: Kind, content: bytes = b"", address: bytes = b"") -> None:
        self.tunnel.take(Event(kind, 0, address, content), time.monotonic())

    @property
    def target(self) -> tuple[str, int]:
        """Where datagrams to the other end go to."""
        return host_and_port(self._loops.addresses(1)[0])

    def first_event(self, *frames: bytes) -> Event:
        """Starts the loops, and returns what they report first."""
        for frame in frames:
            self._kernel.send(frame)
        thread = self._loops.start()
        self._events.settimeout(30)
        try:
            return Event.parse(self._events.recv(1 << 17))
        finally:
            self._kernel.close()
            thread.join()

    def take(self) -> int:
        """Takes one datagram, and returns its type."""
        datagram, (host, port) = self.udp.recvfrom(1 << 16)
        if datagram[0] != DATA_MESSAGE:
            self.report(Kind.HANDSHAKE, datagram, socket_address(socket.AF_INET, host, port))
        return datagram[0]

    def close(self) -> None:
        os.close(self._table)
        for each in (self.udp, self._events, self._reports, self._tun, self._kernel):
            each.close()


@pytest.fixture
def ends() -> Iterator[tuple[End, End]]:
    a, b = End("a", "10.32.0.0/16"), End("b", "10.40.0.0/16")
    a.know(b.as_peer)
    b.know(a.as_peer)
    yield a, b
    a.close()
    b.close()


def test_packet_is_sent_if_a_process_ends_after_the_handshake(
    ends: tuple[End, End], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = ends
    a.tunnel.take(a.first_event(FRAME), time.monotonic())
    with monkeypatch.context() as patch:
        patch.setattr(PacketLoops, "send_waiting", lambda *_: 1)
        assert [b.take(), a.take()] == [1, 2]

    a.know(b.as_peer)
    a.tunnel.tick(time.monotonic())

    assert len(b.udp.recv(1 << 16)) > len(FRAME)


def test_time_of_a_handshake_follows_a_clock_that_was_set(
    ends: tuple[End, End], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The router takes a session for ended if it is older than three minutes."""
    a, b = ends
    later = time.time() + 3600
    monkeypatch.setattr(time, "time", lambda: later)

    a.report(Kind.WAITING)
    assert [b.take(), a.take()] == [1, 2]

    assert abs(a.tunnel.state().peers[0].handshake_at - later) < 120


def test_packet_for_a_removed_peer_is_dropped(ends: tuple[End, End]) -> None:
    a, b = ends
    event = a.first_event(FRAME)
    a.tunnel.set_up(WireGuardSetup("", 1420, ()))

    a.tunnel.take(event, time.monotonic())
    a.know(b.as_peer)
    a.tunnel.tick(time.monotonic())

    b.udp.setblocking(False)
    with pytest.raises(BlockingIOError):
        b.take()


def test_repeated_handshake_does_not_move_a_peer_after_a_restart(ends: tuple[End, End]) -> None:
    """The new process continues with the sessions, so an attacker could take their packets away."""
    a, b = ends
    a.report(Kind.WAITING)
    recorded = b.udp.recv(1 << 16)
    attacker = socket_address(socket.AF_INET, "127.0.0.9", 9)
    b.report(Kind.HANDSHAKE, recorded, socket_address(socket.AF_INET, *a.udp.getsockname()))
    assert a.take() == 2

    b.know(a.as_peer)
    b.report(Kind.HANDSHAKE, recorded, attacker)

    assert b.target == a.udp.getsockname()


def test_peer_without_a_true_key_takes_no_place(ends: tuple[End, End]) -> None:
    """Any node can publish such a key. It must not disturb the others."""
    a, b = ends
    hostile = WireGuardPeer(bytes(32), (Prefix.parse("10.44.0.0/16"),), "127.0.0.9", 9)
    b.know()
    for peers in ((hostile,), (hostile, a.as_peer), (a.as_peer,)):
        b.tunnel.set_up(WireGuardSetup("", 1420, peers))

    assert b.target == a.udp.getsockname()


def test_datagrams_from_unknown_senders_cost_no_handshake(ends: tuple[End, End]) -> None:
    """They do not know the public key of the node."""
    a, b = ends
    target = b.udp.getsockname()
    forged = [encode(Initiation(1, bytes(108))), encode(Response(1, 2, bytes(48)))]
    unasked = encode(CookieReply(1, bytes(24), bytes(32)))
    for datagram in (b"x", b"\1\0\0\0", bytes(60000), *forged, unasked):
        a.udp.sendto(datagram, target)
    a.report(Kind.WAITING)

    event = b.first_event()

    assert event.kind is Kind.HANDSHAKE
    assert isinstance(decode(event.content), Initiation)
    assert event.content[8:] != forged[0][8:]


def test_datagrams_from_unknown_senders_take_no_memory(ends: tuple[End, End]) -> None:
    """Most of the table has never been used, and the kernel gives memory for each part that is
    read."""
    a, b = ends
    before = b.table_blocks
    for index in range(0, PLACES, PLACES // 64):
        a.udp.sendto(struct.pack("<IIQ", DATA_MESSAGE, index, 0) + bytes(16), b.udp.getsockname())
    a.report(Kind.WAITING)

    b.first_event()

    # The buffers of the loop take about 20 pages. Each of these 64 indices would take one more.
    assert (b.table_blocks - before) * 512 <= 32 * mmap.PAGESIZE


def test_peer_with_too_many_blocks_takes_no_room_from_others(ends: tuple[End, End]) -> None:
    """A node decides how many separate blocks it has."""
    a, b = ends
    start = Prefix.parse("10.44.0.0").address
    blocks = tuple(Prefix.host(Family.IPV4, start + 2 * n) for n in range(MOST_BLOCKS))
    hostile = WireGuardPeer(b"h" * 32, blocks, "127.0.0.9", 9)

    b.know(hostile, a.as_peer)
    b.tunnel.set_up(WireGuardSetup("", 1420, (a.as_peer, hostile)))

    a.report(Kind.WAITING)
    assert [b.take(), a.take(), b.take()] == [1, 2, DATA_MESSAGE]
