"""Addresses of peers as the kernel writes them, and which process may change them."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from dataclasses import replace
from multiprocessing.connection import wait
from pathlib import Path

import pytest

from services.sleeve.tests.packets import udp
from services.sleeve.tests.sleeves import PATIENCE_S, Sleeve
from tests.waiting import wait_until
from weave_model.wireguard import WireGuardPeer, WireGuardState, decode_state
from weave_sleeve.tunnel import host_and_port, socket_address

A, B = "10.32.0.1", "10.40.0.1"


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
@pytest.mark.parametrize("host", ["192.0.2.1", "2001:db8::1"])
def test_addresses_survive_the_way(family: socket.AddressFamily, host: str) -> None:
    is_possible = family == socket.AF_INET6 or ":" not in host

    written = socket_address(family, host, 6785)

    assert host_and_port(written) == (host, 6785) if is_possible else written == b""


@pytest.fixture
def ends(tmp_path: Path, library: Path) -> Iterator[tuple[Sleeve, Sleeve]]:
    made = (
        Sleeve(tmp_path, library, "a", "10.32.0.0/16"),
        Sleeve(tmp_path, library, "b", "10.40.0.0/16"),
    )
    yield made
    for end in made:
        end.close()


def states(end: Sleeve) -> Iterator[WireGuardState]:
    with end.link.makefile("rb") as lines:
        yield from map(decode_state, lines)


def test_router_learns_where_a_peer_is(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    stranger = WireGuardPeer(a.key, (a.block,))
    b.start([stranger])
    a.start([b.as_peer()])

    a.send(udp(A, B, b"there"))

    found = next(state for state in states(b) if any(peer.port for peer in state.peers))
    assert found.peers[0].port == a.port
    assert found.peers[0].handshake_at > 0


def test_router_can_move_a_peer_back(ends: tuple[Sleeve, Sleeve]) -> None:
    """The peer has moved in the meantime. The router names the first address again."""
    a, b = ends
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as first:
        first.bind(("127.0.0.1", 0))
        wrong = WireGuardPeer(a.key, (a.block,), "127.0.0.1", first.getsockname()[1])
        b.start([wrong])
        a.start([b.as_peer()])
        a.send(udp(A, B, b"there"))
        next(state for state in states(b) if any(p.port == a.port for p in state.peers))

        b.set_up([wrong])

        def arrives() -> bool:
            b.send(udp(B, A, b"back"))
            return bool(wait([first], 0))

        wait_until(arrives)


def test_peer_hears_at_once_from_the_place_where_the_router_sends_to_now(
    ends: tuple[Sleeve, Sleeve],
) -> None:
    """It follows packets of this node, and there may be none for a long time."""
    a, b = ends
    b.start([a.as_peer()])
    a.start([b.as_peer()])
    a.send(udp(A, B, b"there"))
    b.receive()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as place:
        place.bind(("127.0.0.1", 0))
        place.settimeout(PATIENCE_S)

        a.set_up([replace(b.as_peer(), port=place.getsockname()[1])])

        assert place.recv(1 << 16).startswith(b"\4\0\0\0")


def test_shared_key_stays_when_a_new_router_does_not_know_it(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    key = b"s" * 32
    b.start([replace(a.as_peer(), shared_key=key)])
    b.set_up([a.as_peer()])

    a.start([replace(b.as_peer(), shared_key=key)])
    a.send(udp(A, B, b"there"))

    assert b.receive()[1] == udp(A, B, b"there")
