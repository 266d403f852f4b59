"""Datagrams between two nodes over a TCP path."""

from __future__ import annotations

import random
import resource
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import wait

import pytest

from services.gossip.tests.tcp_path.handshakes import answer, begin, packet
from services.gossip.tests.tcp_path.nodes import (
    HERE,
    PATIENCE_S,
    THERE,
    Address,
    connection,
    dialler,
    joined,
    local_socket,
    tls,
    wireguard,
)
from weave_gossip.network.tcp_path import trial
from weave_gossip.network.tcp_path.forwarder import Forwarder
from weave_gossip.network.tcp_path.orders import Event, Order, read_event, write_end, write_order

_LARGEST = 65535
_UDP_SEGMENT = 103
PING, PONG = b"ping" * 8, b"pong" * 8

Devices = tuple[socket.socket, socket.socket]


@pytest.fixture
def devices() -> Iterator[Devices]:
    """WireGuard of both nodes, at the same port."""
    with wireguard(HERE) as here, wireguard(THERE, here.getsockname()[1]) as there:
        yield here, there


@contextmanager
def ordered(device: socket.socket) -> Iterator[tuple[socket.socket, socket.socket, socket.socket]]:
    """The sockets between gossip and the process, where a path waits, and its far end."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    near, far = connection()
    with ours, theirs, far:
        with near, local_socket(device.getsockname()) as local:
            write_order(ours, Order(1, tls=tls(is_dialler=False)), near.fileno(), local.fileno())
        yield ours, theirs, far


def test_datagrams_pass_in_both_directions(devices: Devices) -> None:
    here, there = devices
    with joined(here.getsockname(), there.getsockname()) as (near, far):
        here.sendto(PING, near.path)
        assert there.recvfrom(_LARGEST) == (PING, far.path)

        there.sendto(PONG, far.path)
        assert here.recvfrom(_LARGEST) == (PONG, near.path)


def test_answer_by_udp_reaches_wireguard_and_gossip(
    devices: Devices, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "PAUSE_S", 0.0)
    here, there = devices
    with joined(here.getsockname(), there.getsockname()) as (near, far):
        here.sendto(begin(b"here"), near.path)
        copies = [there.recvfrom(_LARGEST) for _ in range(2)]
        assert [copy for copy, _ in copies] == [begin(b"here")] * 2

        # WireGuard answers only the first one.
        outside = copies[0][1]
        assert copies[1][1] == far.path
        there.sendto(answer(b"here"), outside)

        assert here.recv(_LARGEST) == answer(b"here")
        assert read_event(near.orders).event is Event.UDP_PASSES


def test_node_behind_nat_finds_udp_although_the_other_one_begins_all_handshakes(
    devices: Devices, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "PAUSE_S", 0.0)
    here, there = devices
    with joined(here.getsockname(), there.getsockname(), is_behind_nat=True) as (near, far):
        here.sendto(answer(b"else"), near.path)
        (copy, outside), by_tcp = (there.recvfrom(_LARGEST) for _ in range(2))
        assert (copy, by_tcp) == (answer(b"else"), (answer(b"else"), far.path))

        there.sendto(packet(b"mine"), outside)

        assert here.recv(_LARGEST) == packet(b"mine")
        assert read_event(near.orders).event is Event.UDP_PASSES


def test_process_ends_with_its_last_path(devices: Devices) -> None:
    with joined(*(device.getsockname() for device in devices)) as (near, far):
        far.orders.close()

        assert read_event(near.orders).event is Event.ENDED
        near.forwarder.join(PATIENCE_S)
        assert not near.forwarder.is_alive()


def test_path_ends_when_the_other_node_sends_no_datagrams(devices: Devices) -> None:
    with running(devices[0]) as (_, far):
        far.send(bytes(100))

        assert far.recv(_LARGEST) == b""


def test_process_reads_all_orders_before_it_ends(devices: Devices) -> None:
    with ordered(devices[0]) as (ours, theirs, far):
        write_end(ours, 1)
        with local_socket(devices[0].getsockname()) as local:
            write_order(
                ours,
                Order(2, began=bytes(9), tls=tls(is_dialler=False)),
                far.fileno(),
                local.fileno(),
            )

        Forwarder(theirs).run()
        ours.setblocking(False)

        assert [read_event(ours).number for _ in range(2)] == [1, 2]


def test_path_without_its_sockets_ends(devices: Devices) -> None:
    """The kernel leaves them out if the process has too many."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ordered(devices[0]) as (ours, theirs, _):
        forwarder = Forwarder(theirs)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            forwarder.run()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)

        assert read_event(ours).event is Event.ENDED


def as_stream(datagrams: list[bytes]) -> bytes:
    """Each datagram has two bytes with its length before it."""
    return b"".join(len(each).to_bytes(2, "big") + each for each in datagrams)


@contextmanager
def running(device: socket.socket) -> Iterator[tuple[Address, socket.socket]]:
    """A process with one path: where WireGuard reaches it, and the far end of its connection."""
    with ordered(device) as (ours, theirs, plain):
        plain.settimeout(PATIENCE_S)
        thread = threading.Thread(target=Forwarder(theirs).run)
        thread.start()
        device.settimeout(PATIENCE_S)
        with dialler().wrap_socket(plain) as far:
            far.sendall(as_stream([PING]))
            _, place = device.recvfrom(_LARGEST)
            yield place, far
        ours.close()
        thread.join(PATIENCE_S)


@pytest.mark.parametrize("largest", [1, 7, 70_000])
def test_datagrams_arrive_whole_whatever_parts_the_network_makes(
    devices: Devices, largest: int
) -> None:
    sent = [b"first" * 8, bytes(32), *[b"\0\5third" * 200] * 3, bytes(65507), b"last" * 8]
    stream, draw = as_stream(sent), random.Random(largest)
    with running(devices[0]) as (_, far):
        far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while stream:
            size = draw.randint(1, largest)
            far.sendall(stream[:size])
            stream = stream[size:]

        assert [devices[0].recv(_LARGEST) for _ in sent] == sent


def test_datagrams_that_wireguard_sends_together_stay_apart(devices: Devices) -> None:
    """The kernel gives them to the process as one."""
    sent = [bytes([number]) * 1400 for number in range(40)] + [b"last" * 10]
    expected, found = as_stream(sent), b""
    with running(devices[0]) as (place, far):
        size = [(socket.IPPROTO_UDP, _UDP_SEGMENT, struct.pack("=H", 1400))]
        devices[0].sendmsg(sent, size, 0, place)
        while len(found) < len(expected):
            found += far.recv(_LARGEST)

    assert found == expected


def test_slow_network_loses_whole_datagrams_only(devices: Devices) -> None:
    """The path takes no more of them before the network has taken the last ones."""
    sent = [number.to_bytes(2, "big") * 700 for number in range(20_000)]
    found = b""
    with running(devices[0]) as (place, far):
        for datagram in sent:
            devices[0].sendto(datagram, place)
        while not found.endswith(as_stream([PONG])):
            if not wait([far], 0):
                # The socket of the path has room again.
                devices[0].sendto(PONG, place)
            found += far.recv(1 << 20)

    size = len(as_stream(sent[:1]))
    found = found[: found.index(as_stream([PONG]))]
    numbers = [int.from_bytes(found[at + 2 : at + 4], "big") for at in range(0, len(found), size)]
    assert found == as_stream([sent[number] for number in numbers])
    assert 0 < len(numbers) < len(sent)
    assert numbers == sorted(set(numbers))
