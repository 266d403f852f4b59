"""The TLS of a path. The module `ssl` plays the other node."""

from __future__ import annotations

import os
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import wait

import pytest

from services.gossip.tests.tcp_path.nodes import (
    HERE,
    PATIENCE_S,
    Address,
    connection,
    dialler,
    local_socket,
    tls,
    wireguard,
)
from services.gossip.tests.tcp_path.test_forwarder import PING, PONG, as_stream
from weave_gossip.network.tcp_path.forwarder import Forwarder
from weave_gossip.network.tcp_path.orders import Event, Order, Report, read_event, write_order

_KEY_UPDATE = 24


@dataclass(frozen=True)
class Listener:
    """A path before its handshake. `far`: the other end of its connection."""

    device: socket.socket
    place: Address
    orders: socket.socket
    far: socket.socket

    def assert_ended(self, failure: str) -> None:
        assert read_event(self.orders) == Report(1, Event.ENDED, failure)
        assert not wait([self.device], 0)


@pytest.fixture
def listener() -> Iterator[Listener]:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    far, near = connection()
    thread = threading.Thread(target=Forwarder(theirs).run)
    with theirs, far, wireguard(HERE) as device:
        with near, local_socket(device.getsockname()) as local:
            write_order(ours, Order(1, tls=tls(is_dialler=False)), near.fileno(), local.fileno())
            place = local.getsockname()
        for each in (ours, far):
            each.settimeout(PATIENCE_S)
        thread.start()
        with ours:
            yield Listener(device, place, ours, far)
        thread.join(PATIENCE_S)


def test_datagrams_wait_for_the_handshake_and_pass_inside_tls(listener: Listener) -> None:
    listener.device.sendto(PONG, listener.place)

    with dialler().wrap_socket(listener.far) as far:
        far.sendall(as_stream([PING, bytes(65507)]))

        assert far.version() == "TLSv1.3"
        assert far.recv() == as_stream([PONG])
        assert [listener.device.recv(65535) for _ in range(2)] == [PING, bytes(65507)]


@pytest.mark.parametrize(
    ("secret", "name", "failure"),
    [
        ("other", "dialler", "certificate verify failed"),
        ("a", "dialler2", "the certificate names another peer"),
    ],
)
def test_wrong_certificate_ends_the_path(
    listener: Listener, secret: str, name: str, failure: str
) -> None:
    with dialler(secret, name).wrap_socket(listener.far) as far:
        with suppress(OSError):
            far.sendall(as_stream([PING]))

        listener.assert_ended(failure)


def test_dialler_needs_a_certificate(listener: Listener) -> None:
    context = ssl.create_default_context(cadata=tls(is_dialler=True).authority)
    context.check_hostname = False

    with context.wrap_socket(listener.far):
        listener.assert_ended("peer did not return a certificate")


def test_datagrams_without_tls_end_the_path(listener: Listener) -> None:
    listener.far.sendall(as_stream([PING]))

    listener.assert_ended("wrong version number")


def test_forged_record_ends_the_path(listener: Listener) -> None:
    with dialler().wrap_socket(listener.far) as far:
        assert read_event(listener.orders).event is Event.OPENED

        os.write(far.fileno(), b"\x17\3\3" + as_stream([PING]))

        listener.assert_ended("decryption failed or bad record mac")


def test_records_stay_whole_on_a_slow_network(listener: Listener) -> None:
    with dialler().wrap_socket(listener.far) as far:
        assert read_event(listener.orders).event is Event.OPENED
        for _ in range(2000):
            listener.device.sendto(bytes(60_000), listener.place)

        found = bytearray()
        while as_stream([PONG]) not in found[-(1 << 15) :]:
            listener.device.sendto(PONG, listener.place)
            found += far.recv(1 << 14)

    count = found.index(as_stream([PONG])) // 60_002
    assert 0 < count < 2000
    assert found.startswith(as_stream([bytes(60_000)] * count + [PONG]))


@pytest.mark.slow
def test_key_changes_after_many_records(listener: Listener) -> None:
    context, types = dialler(), set()
    # Only this private hook of `ssl` shows a change of keys, and it has no type.
    context._msg_callback = lambda *message: types.add(message[4])  # type: ignore[attr-defined]

    with context.wrap_socket(listener.far) as far:
        for _ in range(66_000):
            listener.device.sendto(PONG, listener.place)
            assert far.recv() == as_stream([PONG])

    assert _KEY_UPDATE in types


def test_text_of_an_order_has_no_key() -> None:
    assert "PRIVATE" not in repr(Order(1, tls=tls(is_dialler=True)))
