"""The WireGuard client against the kernel. The command `wg` says what the kernel understood."""

from __future__ import annotations

import base64
import os
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.kernel.namespaces import Netns, join, netns
from weave_netlink.wireguard import (
    KEY_BYTES,
    NO_SHARED_KEY,
    Device,
    Endpoint,
    Peer,
    Range,
    WireGuard,
)

pytestmark = pytest.mark.kernel_wireguard

DEVICE = "wg-test"
PORT = 6785
UNDERLAY = {"left": "192.0.2.1", "right": "192.0.2.2"}
OVERLAY = {"left": "10.32.0.1", "right": "10.32.0.2"}


@pytest.fixture
def ends() -> Iterator[dict[str, Netns]]:
    """Two hosts on one link. Each has a device with a key."""
    with netns("left") as left, netns("right") as right:
        join(left, right, "eth0", "eth0")
        made = {"left": left, "right": right}
        for name, host in made.items():
            host.run("ip", "address", "add", f"{UNDERLAY[name]}/24", "dev", "eth0")
            host.run("ip", "link", "add", DEVICE, "type", "wireguard")
            host.run("ip", "address", "add", f"{OVERLAY[name]}/24", "dev", DEVICE)
            use(host, lambda w: w.set_private_key(DEVICE, os.urandom(KEY_BYTES), PORT))
            host.bring_up(DEVICE)
        yield made


def use(host: Netns, work: Callable[[WireGuard], object]) -> None:
    def inside() -> None:
        wireguard = WireGuard()
        work(wireguard)
        wireguard.close()

    host.call(inside)


def look(host: Netns) -> Device:
    found: list[Device] = []
    use(host, lambda wireguard: found.append(wireguard.device(DEVICE)))
    return found[0]


def peer_of(ends: dict[str, Netns], name: str) -> Peer:
    """An end as the other one has to know it."""
    return Peer(
        look(ends[name]).key,
        Endpoint(packed(UNDERLAY[name]), PORT),
        frozenset({Range(packed(OVERLAY[name]), 32)}),
    )


def packed(address: str) -> bytes:
    return bytes(map(int, address.split(".")))


def some_peer(number: int) -> Peer:
    key = number.to_bytes(KEY_BYTES, "big")
    ranges = {Range(bytes([10, 40, number >> 8, number & 255]), 32), Range(key[-16:], 128)}
    return Peer(key, Endpoint(bytes(15) + b"\1", 1024 + number), frozenset(ranges), 25)


def test_packets_pass_between_devices_that_know_each_other(ends: dict[str, Netns]) -> None:
    peers = {name: peer_of(ends, name) for name in ends}
    assert not ends["left"].ping(OVERLAY["right"])

    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, [peers["right"]]))
    use(ends["right"], lambda wireguard: wireguard.set_peers(DEVICE, [peers["left"]]))

    assert ends["left"].ping(OVERLAY["right"])
    (known,) = look(ends["left"]).peers.values()
    assert known == peers["right"]
    assert known.handshake_at > 0


def test_removed_peer_is_gone_and_others_stay(ends: dict[str, Netns]) -> None:
    first, second = some_peer(1), some_peer(2)
    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, [first, second]))

    use(ends["left"], lambda wireguard: wireguard.remove_peers(DEVICE, [first.key, bytes(32)]))

    assert look(ends["left"]).peers == {second.key: second}


def test_ranges_of_a_peer_are_replaced(ends: dict[str, Netns]) -> None:
    peer = some_peer(1)
    moved = replace(peer, ranges=frozenset({Range(packed("10.41.0.0"), 16)}), keepalive_s=0)
    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, [peer]))

    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, [moved]))

    assert look(ends["left"]).peers == {peer.key: moved}
    assert ends["left"].run("wg", "show", DEVICE, "allowed-ips").split()[1:] == ["10.41.0.0/16"]


def test_peers_that_fill_several_messages_are_written_and_read_back(ends: dict[str, Netns]) -> None:
    peers = {peer.key: peer for peer in map(some_peer, range(1, 301))}

    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, peers.values()))

    assert look(ends["left"]).peers == peers
    assert len(ends["left"].run("wg", "show", DEVICE, "peers").split()) == len(peers)


def test_peer_with_more_ranges_than_a_message_holds_is_read_whole(ends: dict[str, Netns]) -> None:
    ranges = frozenset(Range(bytes([10, 40, n >> 8, n & 255]), 32) for n in range(5000))
    peer = Peer(bytes(31) + b"\1", ranges=ranges)

    use(ends["left"], lambda wireguard: wireguard.set_peers(DEVICE, [peer]))

    assert look(ends["left"]).peers == {peer.key: peer}


def test_packets_pass_only_with_the_same_shared_key_on_both_ends(ends: dict[str, Netns]) -> None:
    """A session that is open stays open when the key changes."""
    peers = {name: peer_of(ends, name) for name in ends}
    keys = {"left": b"1" * KEY_BYTES, "right": b"2" * KEY_BYTES}
    others = {"left": peers["right"], "right": peers["left"]}

    def give(name: str, key: bytes) -> None:
        peer = replace(others[name], shared_key=key)
        use(ends[name], lambda wireguard: wireguard.set_peers(DEVICE, [peer]))

    for name, key in keys.items():
        give(name, key)
    assert not ends["left"].ping(OVERLAY["right"])

    give("left", keys["right"])
    shown = ends["left"].run("wg", "show", DEVICE, "preshared-keys").split()[1]
    assert base64.b64decode(shown) == keys["right"]
    assert any(ends["left"].ping(OVERLAY["right"]) for _ in range(20))

    give("left", keys["left"])
    assert ends["left"].ping(OVERLAY["right"])
    give("left", NO_SHARED_KEY)
    (known,) = look(ends["left"]).peers.values()
    assert known.shared_key == NO_SHARED_KEY
