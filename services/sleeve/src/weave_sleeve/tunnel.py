"""Connects the core with the packet loops: performs effects, and passes on their reports."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from weave_model.wireguard import WireGuardPeer, WireGuardSetup, WireGuardState
from weave_sleeve.core.ciphers import Ciphers
from weave_sleeve.core.cookies import first_code_key
from weave_sleeve.core.device import NO_SHARED_KEY, Device, PeerOptions
from weave_sleeve.core.effects import (
    Close,
    Discard,
    Effect,
    Greet,
    KeepAlive,
    Locate,
    Open,
    PeerKey,
    Reply,
    Send,
    Use,
)
from weave_sleeve.core.ranges import left_out, ranges
from weave_sleeve.packet_loops import ADDRESS_BYTES, MOST_PEERS, Event, Kind, PacketLoops

_FREE = bytes(32)
# Overlapping blocks give up to twice as many ranges, for which the table has 16,384 places.
MOST_BLOCKS = 8000


class Tunnel:
    """A WireGuard device with one private key."""

    def __init__(
        self,
        loops: PacketLoops,
        ciphers: Ciphers,
        setup: WireGuardSetup,
        family: socket.AddressFamily,
        draw: Callable[[int], bytes],
    ) -> None:
        """`family`: that of the UDP socket. `draw` gives random bytes."""
        self._loops = loops
        self._family = family
        self._device = Device(ciphers, loops.private_key, draw, loops.epoch)
        loops.expect(first_code_key(self._device.key))
        self._keys = [*loops.keys()]
        self._keys += [_FREE] * (MOST_PEERS - len(self._keys))
        self._places = {key: place for place, key in enumerate(self._keys) if key != _FREE}
        self._name = setup.device
        self._peers: dict[PeerKey, WireGuardPeer] = {}
        # What the router knows of each peer: address, last session, and `lacks_headers`.
        self._known: dict[PeerKey, tuple[bytes, float | None, int]] = {}
        self._adopt(setup)

    def set_up(self, setup: WireGuardSetup) -> None:
        """Changes peers and their addresses. Sessions with peers that stay continue. Raises
        ValueError if the table has no room for all peers."""
        if len(setup.peers) > MOST_PEERS:
            raise ValueError(f"more than {MOST_PEERS} peers")
        # No node has this key. In the table it marks free places.
        peers = [self._completed(peer) for peer in setup.peers if peer.key != _FREE]
        wanted = {peer.key: _options(peer) for peer in peers}
        stay = {key: options for key, options in wanted.items() if key in self._places}
        # No packet for a removed peer may go to the one that gets its place.
        self._set_ranges(peer for peer in peers if peer.key in stay)
        self._perform(self._device.set_peers(stay))
        for key in self._places.keys() - stay.keys():
            self._set_place(self._places.pop(key), _FREE)
            self._known.pop(key, None)
        for key in wanted.keys() - stay.keys():
            self._places[key] = self._keys.index(_FREE)
            self._set_place(self._places[key], key)
        self._peers = {peer.key: peer for peer in peers}
        for peer in peers:
            self._locate(peer)
        self._perform(self._device.set_peers(wanted))
        self._set_ranges(peers)

    def state(self) -> WireGuardState:
        """The device with all its peers."""
        self._known.clear()
        return WireGuardState(self._name, self._device.key, tuple(self._changed()))

    def changes(self) -> WireGuardState | None:
        """The peers that have changed since the last call."""
        changed = tuple(self._changed())
        return WireGuardState(self._name, self._device.key, changed) if changed else None

    def take(self, event: Event, now: float) -> None:
        """Passes on a report of a loop."""
        match event.kind:
            case Kind.HANDSHAKE:
                self._perform(self._device.received(event.content, event.address, now))
            case Kind.FIRST:
                self._perform(self._device.first_packet(event.value))
            case Kind.WAITING:
                self._wait(event.value, now)

    def tick(self, now: float) -> None:
        """To be called once a second."""
        traffic = self._loops.traffic(self._count())
        known = {key: traffic[place] for key, place in self._places.items()}
        self._perform(self._device.tick(now, known))
        # The report of a loop may have gone to an earlier process, or to a full socket.
        for place in self._loops.waiting(self._count()):
            self._wait(place, now)

    def _adopt(self, setup: WireGuardSetup) -> None:
        """Goes on with the sessions that an earlier process has left."""
        kept = [peer for peer in setup.peers if peer.key in self._places]
        self._device.set_peers({peer.key: _options(peer) for peer in kept})
        for peer in kept:
            self._device.recall(peer.key, self._loops.greeted(self._places[peer.key]))
        # These peers may have moved since the router learned their address.
        self._known = {peer.key: (self._address(peer), None, 1) for peer in kept}
        for left in self._loops.sessions():
            key = self._keys[left.place]
            if not self._device.adopt(key, left.session, left.is_current):
                self._loops.close(left.session.index)
        self.set_up(setup)

    def _completed(self, peer: WireGuardPeer) -> WireGuardPeer:
        """A new router may not know the shared key of the peer yet."""
        known = self._peers.get(peer.key)
        if peer.shared_key or known is None:
            return peer
        return replace(peer, shared_key=known.shared_key)

    def _set_place(self, place: int, key: PeerKey) -> None:
        self._keys[place] = key
        self._loops.set_peer(place, key)

    def _set_ranges(self, peers: Iterable[WireGuardPeer]) -> None:
        owned = {peer.key: peer.blocks for peer in peers}
        too_many = left_out({key: len(blocks) for key, blocks in owned.items()}, MOST_BLOCKS)
        kept = ((key, block) for key in owned.keys() - too_many for block in owned[key])
        self._loops.set_ranges(ranges((block, self._places[key]) for key, block in kept))

    def _perform(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case Send(peer, datagram):
                    self._loops.send_message(self._places[peer], datagram)
                case Reply(address, datagram):
                    self._loops.reply(address, datagram)
                case Locate(peer, address):
                    self._loops.locate(self._places[peer], address)
                case Greet(peer, timestamp):
                    self._loops.greet(self._places[peer], timestamp)
                case Open(peer, session, keys):
                    self._loops.open(self._places[peer], session, keys)
                case Use(peer, index):
                    self._use(peer, index)
                case Close(index):
                    self._loops.close(index)
                case KeepAlive(peer):
                    self._loops.keep_alive(self._places[peer])
                case Discard(peer):
                    self._loops.discard(self._places[peer])

    def _wait(self, place: int, now: float) -> None:
        peer = self._keys[place]
        if self._device.has_session(peer, now):
            self._loops.send_waiting(place)
        else:
            self._perform(self._device.packet_waits(peer, now))

    def _use(self, peer: PeerKey, index: int) -> None:
        place = self._places[peer]
        self._loops.use(place, index)
        if not self._loops.send_waiting(place):
            self._loops.keep_alive(place)

    def _locate(self, peer: WireGuardPeer) -> None:
        """Follows the router, if it names another address than it knows."""
        address, opened, lacks = self._known.get(peer.key, (b"", None, 1))
        named = self._address(peer)
        if named and named != address:
            self._loops.locate(self._places[peer.key], named)
            self._known[peer.key] = named, opened, lacks
            # In a session, the peer sends to the old place of this node until it hears from the new
            # one.
            self._loops.keep_alive(self._places[peer.key])

    def _address(self, peer: WireGuardPeer) -> bytes:
        return socket_address(self._family, peer.underlay, peer.port) if peer.underlay else b""

    def _changed(self) -> Iterator[WireGuardPeer]:
        """The peers that are not as the router knows them."""
        addresses = self._loops.addresses(self._count())
        lacks = self._loops.lacks_headers(self._count())
        for key, place in self._places.items():
            opened = self._device.opened(key)
            if self._known.get(key) != (facts := (addresses[place], opened, lacks[place])):
                self._known[key] = facts
                underlay, port = host_and_port(addresses[place])
                # The router compares it with its clock, which may have been set since the epoch.
                at = 0 if opened is None else int(time.time() - time.monotonic() + opened)
                peer = replace(self._peers[key], lacks_headers=bool(lacks[place]))
                yield replace(peer, underlay=underlay, port=port, handshake_at=at)

    def _count(self) -> int:
        return 1 + max(self._places.values(), default=-1)


def _options(peer: WireGuardPeer) -> PeerOptions:
    return PeerOptions(peer.shared_key or NO_SHARED_KEY, peer.keep_alive_s or None)


def socket_address(family: socket.AddressFamily, host: str, port: int) -> bytes:
    """The address as the kernel writes it. A socket for IPv6 takes IPv4 addresses, too. The result
    is empty if the socket cannot send there."""
    if family == socket.AF_INET and ":" in host:
        return b""
    if family == socket.AF_INET:
        packed = struct.pack("=H", family) + struct.pack("!H4s", port, socket.inet_aton(host))
    else:
        host = host if ":" in host else f"::ffff:{host}"
        number = socket.inet_pton(socket.AF_INET6, host)
        packed = struct.pack("=H", family) + struct.pack("!HI16s", port, 0, number)
    return packed.ljust(ADDRESS_BYTES, b"\0")


def host_and_port(address: bytes) -> tuple[str, int]:
    """The reverse of `socket_address`. An empty text and 0 if there is no address."""
    family, port = struct.unpack_from("=H", address)[0], int.from_bytes(address[2:4], "big")
    if family == socket.AF_INET:
        return socket.inet_ntoa(address[4:8]), port
    if family != socket.AF_INET6:
        return "", 0
    return socket.inet_ntop(socket.AF_INET6, address[8:24]).removeprefix("::ffff:"), port
