"""Which end of a tunnel opens the first session, and where a peer is looked for."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from weave_model.prefix import Prefix
from weave_netlink.wireguard import Device, Endpoint, Peer
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.core.planner.wireguard import Tunnel
from weave_router.core.rules.closed_ports import SPARE_PORT, WIREGUARD_PORTS
from weave_router.core.shared_keys import MeshSecret, pair_key
from weave_router.kernel.host.wireguard import WireguardDevices

KEY = b"k" * 32
OLD, NEW = (MeshSecret(name, name.encode() * 8) for name in ("old1", "new1"))


class PlayedClient:
    """A device that has a key, with the peers that it was given."""

    def __init__(self) -> None:
        self.peers: dict[bytes, Peer] = {}
        # The keep-alive intervals that the peer got.
        self.intervals: list[int] = []

    def device(self, _: str) -> Device:
        return Device(b"own", WIREGUARD_PORTS[0], dict(self.peers))

    def set_peers(self, _: str, peers: Iterable[Peer]) -> None:
        for peer in peers:
            self.peers[peer.key] = peer
            self.intervals.append(peer.keepalive_s)

    def remove_peers(self, _: str, keys: Iterable[bytes]) -> None:
        for key in keys:
            del self.peers[key]


def sends_first(played: PlayedClient) -> bool:
    """The kernel sends a packet at once to a peer that gets a keep-alive interval."""
    return played.peers[KEY].keepalive_s > 0


@pytest.mark.parametrize(
    ("waits", "seconds", "expected"), [(False, 0, True), (True, 0.5, False), (True, 1, True)]
)
def test_one_end_waits_for_the_other_to_open_the_session(
    waits: bool, seconds: float, expected: bool
) -> None:
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), waits=waits, secret=OLD)

    device.arrange("weave-wg", [tunnel], 1000)
    device.arrange("weave-wg", [tunnel], 1000 + seconds)

    assert sends_first(played) is expected


def test_peer_is_looked_for_at_the_spare_port_and_back() -> None:
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)

    def port_at(seconds: int, *, is_silent: bool = False) -> int:
        device.arrange("weave-wg", [replace(tunnel, is_silent=is_silent)], 1000 + seconds)
        return int(played.peers[KEY].endpoint.port)

    own = WIREGUARD_PORTS[0]
    tried = [port_at(seconds) for seconds in (0, 1, 6, 7, 12, 13, 19)]
    assert tried == [own, own, own, SPARE_PORT, SPARE_PORT, own, SPARE_PORT]

    played.peers[KEY] = replace(played.peers[KEY], handshake_at=1020)
    assert [port_at(seconds) for seconds in (30, 60)] == [SPARE_PORT, SPARE_PORT]
    assert port_at(70, is_silent=True) == own


def test_peer_with_the_key_of_another_one_does_not_cut_it_off() -> None:
    """Any node can publish any public key. Only the true owner can read the packets."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    owner = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (Prefix.parse("10.40.0.0/24"),), secret=OLD)
    thief = Tunnel(KEY, (Prefix.parse("10.99.0.3"),), (Prefix.parse("10.44.0.0/24"),), secret=OLD)

    for at, is_silent in enumerate((False, True)):
        device.arrange("weave-wg", [owner, replace(thief, is_silent=is_silent)], 1000 + at)
        played.peers[KEY] = replace(played.peers[KEY], handshake_at=1000)

    ranges = {(each.address, each.length) for each in played.peers[KEY].ranges}
    assert {
        (block.to_bytes(), block.length) for block in (*owner.blocks, *owner.underlay)
    } <= ranges
    assert played.peers[KEY].endpoint.address == owner.underlay[0].to_bytes()


def test_other_node_hears_at_once_that_this_one_has_left_tcp() -> None:
    """It sends over TCP until a packet comes over UDP."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), tcp=TcpPath(40000), secret=OLD)
    device.arrange("weave-wg", [tunnel], 1000)
    # WireGuard has followed the other node to a TCP path.
    by_tcp = Endpoint(bytes((127, 0, 0, 1)), 40000)
    played.peers[KEY] = replace(played.peers[KEY], endpoint=by_tcp, handshake_at=1001)
    assert device.arrange("weave-wg", [tunnel], 1002).by_tcp == {KEY}
    played.intervals.clear()

    is_open = replace(tunnel, tcp=TcpPath(0, is_udp_open=True))
    assert not device.arrange("weave-wg", [is_open], 1003).by_tcp

    assert played.peers[KEY].endpoint == Endpoint(bytes((10, 99, 0, 2)), WIREGUARD_PORTS[0])
    assert [bool(interval) for interval in played.intervals] == [False, True]


def test_other_node_hears_at_once_of_a_new_tcp_path() -> None:
    """Its router may still be down, and then only a packet leads WireGuard there."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)
    device.arrange("weave-wg", [tunnel], 1000)
    ended = Endpoint(bytes((127, 0, 0, 1)), 40000)
    played.peers[KEY] = replace(played.peers[KEY], endpoint=ended, handshake_at=1001)
    played.intervals.clear()

    device.arrange("weave-wg", [replace(tunnel, tcp=TcpPath(40001))], 1002)

    assert played.peers[KEY].endpoint.port == 40001
    assert [bool(interval) for interval in played.intervals] == [False, True]


def test_peer_has_the_shared_key_of_the_common_secret() -> None:
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)

    for secret in (OLD, NEW):
        device.arrange("weave-wg", [replace(tunnel, secret=secret)], 1000)

        assert played.peers[KEY].shared_key == pair_key(secret, b"own", KEY)


def test_peer_without_a_common_secret_keeps_its_key_and_is_not_added() -> None:
    """While the documents of other nodes are on their way, packets must not be lost."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    known = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)
    new = Tunnel(b"n" * 32, (Prefix.parse("10.99.0.3"),), (), secret=None)
    device.arrange("weave-wg", [known], 1000)

    device.arrange("weave-wg", [replace(known, secret=None), new], 1001)

    assert played.peers.keys() == {KEY}
    assert played.peers[KEY].shared_key == pair_key(OLD, b"own", KEY)


def test_peer_with_the_key_of_another_one_does_not_change_its_shared_key() -> None:
    played: Any = PlayedClient()
    owner = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=NEW)
    thief = Tunnel(KEY, (Prefix.parse("10.99.0.3"),), (), secret=None)

    for tunnels in ([owner, thief], [thief, owner]):
        WireguardDevices(played).arrange("weave-wg", tunnels, 1000)

        assert played.peers[KEY].shared_key == pair_key(NEW, b"own", KEY)


def test_address_that_the_router_chose_is_no_source_before_the_next_handshake() -> None:
    """The router looks for a silent peer behind NAT at the peer's own address."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    own, gateway = Prefix.parse("10.99.0.2"), Prefix.parse("192.0.2.1")
    tunnel = Tunnel(KEY, (own,), (), secret=OLD)
    assert device.arrange("weave-wg", [tunnel], 1000).sources == {}
    outside = Endpoint(gateway.to_bytes(), 40000)
    played.peers[KEY] = replace(played.peers[KEY], endpoint=outside, handshake_at=1001)
    assert device.arrange("weave-wg", [tunnel], 1002).sources == {KEY: gateway}

    device.arrange("weave-wg", [replace(tunnel, is_silent=True)], 1010)
    played.peers[KEY] = replace(played.peers[KEY], handshake_at=1001)

    assert played.peers[KEY].endpoint.address == own.to_bytes()
    assert device.arrange("weave-wg", [tunnel], 1011).sources == {}
    played.peers[KEY] = replace(played.peers[KEY], handshake_at=1012)
    assert device.arrange("weave-wg", [tunnel], 1013).sources == {KEY: own}


def test_ranges_are_replaced_only_if_one_goes_away() -> None:
    """The kernel drops packets of the peer in the meantime."""
    played: Any = PlayedClient()
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)
    more = replace(tunnel, blocks=(Prefix.parse("10.40.0.0/16"),))

    kept = []
    for each in (tunnel, replace(tunnel, secret=NEW), more, tunnel):
        device.arrange("weave-wg", [each], 1000)
        kept.append(played.peers[KEY].keeps_ranges)

    assert kept == [False, True, True, False]


@pytest.mark.parametrize("step_s", [3600, -3600])
@pytest.mark.parametrize("handshake", ["seen before", "just before", "after"])
def test_session_has_its_usual_length_when_the_clock_is_set(
    monkeypatch: pytest.MonkeyPatch, step_s: int, handshake: str
) -> None:
    played: Any = PlayedClient()
    device, real_time, start = WireguardDevices(played), time.time, int(time.time())
    tunnels = [Tunnel(KEY, (Prefix.parse("10.99.0.2"),), (), secret=OLD)]
    device.arrange("weave-wg", tunnels, start)
    at = start + (step_s if handshake == "after" else 0)
    played.peers[KEY] = replace(played.peers[KEY], handshake_at=at)
    if handshake == "seen before":
        device.arrange("weave-wg", tunnels, start + 1)

    monkeypatch.setattr(time, "time", lambda: real_time() + step_s)

    for seconds in (2, 170):
        assert device.arrange("weave-wg", tunnels, start + step_s + seconds).answered == {KEY}
        assert played.peers[KEY].endpoint.port == WIREGUARD_PORTS[0]
    assert not device.arrange("weave-wg", tunnels, start + step_s + 190).answered


@pytest.mark.parametrize(("is_behind_nat", "turn"), [(True, 0), (False, 3)])
def test_peer_is_looked_for_at_its_outside_address_and_stays_there(is_behind_nat, turn):
    played, own, outer = PlayedClient(), Prefix.parse("10.99.0.2"), Prefix.parse("203.0.113.2")
    device = WireguardDevices(played)
    tunnel = Tunnel(KEY, (own,), (), outside=(outer,), is_behind_nat=is_behind_nat, secret=OLD)
    for step in range(turn + 1):
        device.arrange("weave-wg", [tunnel], 1000 + 6 * step)
    assert played.peers[KEY].ranges == {(own.to_bytes(), 32)}
    played.peers[KEY] = replace(played.peers[KEY], handshake_at=1020)

    device.arrange("weave-wg", [replace(tunnel, outside=())], 1030)

    assert played.peers[KEY].endpoint == Endpoint(outer.to_bytes(), WIREGUARD_PORTS[0])
