"""Devices of kind `wireguard`: linux/wireguard.h.

The kernel tells the private key, too. It is never decoded, so it stays out of this process's
objects.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from weave_netlink import generic, wire
from weave_netlink.generic import NETLINK_GENERIC
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Message, Request

KEY_BYTES = 32
NO_SHARED_KEY = bytes(KEY_BYTES)
_PROTOCOL = "wireguard"
_VERSION = 1
_GET, _SET = 0, 1

_NAME, _PRIVATE_KEY, _PUBLIC_KEY, _LISTEN_PORT, _PEERS = 2, 3, 4, 6, 8
_PEER_KEY, _SHARED_KEY, _PEER_FLAGS, _ENDPOINT, _KEEPALIVE, _HANDSHAKE = 1, 2, 3, 4, 5, 6
_RANGES = 9
_RANGE_FAMILY, _RANGE_ADDRESS, _RANGE_LENGTH = 1, 2, 3
_REMOVE, _REPLACE_RANGES = 0x1, 0x2

_FAMILIES = {4: socket.AF_INET, 16: socket.AF_INET6}
# struct sockaddr_in and sockaddr_in6; family in host byte order, port in network byte order.
_SOCKADDR = struct.Struct("=H2s4s8x")
_SOCKADDR6 = struct.Struct("=H2s4x16s4x")
_TIMESPEC = struct.Struct("=qq")
# A list is one attribute of at most 64 KiB. A peer has some 100 bytes and 30 for each range.
_PEERS_BYTES = 32_000
# More ranges of a peer follow in further entries. A range of IPv6 has 40 bytes.
_RANGES_PER_ENTRY = 700


class Range(NamedTuple):
    """Addresses of 4 or 16 bytes with a common prefix."""

    address: bytes
    length: int


class Endpoint(NamedTuple):
    """Where a peer receives packets: an address of 4 or 16 bytes and a UDP port."""

    address: bytes
    port: int


@dataclass(frozen=True, slots=True)
class Peer:
    """The other end of a tunnel. Its packets may come from `ranges`, and packets to `ranges` go to
    it."""

    key: bytes
    endpoint: Endpoint | None = None
    ranges: frozenset[Range] = frozenset()
    # Seconds between packets that keep a NAT on the way open; 0: none.
    keepalive_s: int = 0
    # Handshakes need the same key on both ends. None: it is not known, and stays as it is.
    shared_key: bytes | None = field(default=NO_SHARED_KEY, repr=False)
    # Unix time of the last handshake; 0: none yet. Only ever read.
    handshake_at: int = field(default=0, compare=False)
    # The kernel keeps the ranges that the peer has. Otherwise it first removes them all, and drops
    # the peer's packets until it has added these. Only ever written.
    keeps_ranges: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class Device:
    """A device as the kernel tells of it. `key` is its public key; empty: it has none."""

    key: bytes
    port: int
    peers: Mapping[bytes, Peer]


class WireGuard:
    """Reads and changes devices in the network namespace of the creating thread.

    Only one thread may use it at a time.
    """

    def __init__(self) -> None:
        """Raises OSError if the kernel has no WireGuard."""
        self._socket = NetlinkSocket(NETLINK_GENERIC)
        family = generic.family(self._socket, _PROTOCOL)
        if family is None:
            self._socket.close()
            raise OSError("the kernel has no WireGuard: load the module `wireguard`")
        self._family = family

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        self._socket.close()

    def device(self, name: str) -> Device:
        """One device with all its peers. Raises NetlinkError."""
        request = generic.request(self._family, _GET, _VERSION, wire.text(_NAME, name), name)
        return decode(self._socket.dump(request))

    def set_private_key(self, name: str, key: bytes, port: int) -> None:
        """Gives a device its key and the UDP port where it listens. Raises NetlinkError."""
        attributes = wire.attribute(_PRIVATE_KEY, key) + wire.u16(_LISTEN_PORT, port)
        self._socket.execute_all([self._change(name, attributes)])

    def set_peers(self, name: str, peers: Iterable[Peer]) -> None:
        """Adds peers or gives them these properties. Others stay. Raises NetlinkError.

        A range that another peer has moves to this one.
        """
        self._change_peers(name, [entry for peer in peers for entry in _encode_peer(peer)])

    def remove_peers(self, name: str, keys: Iterable[bytes]) -> None:
        """Removes peers; unknown ones are passed over. Raises NetlinkError."""
        flags = wire.u32(_PEER_FLAGS, _REMOVE)
        self._change_peers(name, [wire.attribute(_PEER_KEY, key) + flags for key in keys])

    def _change_peers(self, name: str, peers: Sequence[bytes]) -> None:
        requests = [
            self._change(name, wire.nested(_PEERS, *(wire.nested(0, peer) for peer in part)))
            for part in _parts(peers)
        ]
        self._socket.execute_all(requests)

    def _change(self, name: str, attributes: bytes) -> Request:
        named = wire.text(_NAME, name) + attributes
        return generic.request(self._family, _SET, _VERSION, named, name)


def decode(messages: Iterable[Message]) -> Device:
    """Reads the messages about one device. A peer with many ranges is spread over several."""
    key, port = b"", 0
    peers: dict[bytes, Peer] = {}
    for attributes in map(generic.attributes, messages):
        key = attributes.get(_PUBLIC_KEY, key)
        if _LISTEN_PORT in attributes:
            port = wire.read_u16(attributes[_LISTEN_PORT])
        for _, payload in wire.split_attributes(attributes.get(_PEERS, b"")):
            peer = _decode_peer(wire.parse_attributes(payload))
            known = peers.get(peer.key)
            peers[peer.key] = replace(known, ranges=known.ranges | peer.ranges) if known else peer
    return Device(key, port, peers)


def _parts(peers: Sequence[bytes]) -> Iterator[list[bytes]]:
    part: list[bytes] = []
    size = 0
    for peer in peers:
        if part and size + len(peer) > _PEERS_BYTES:
            yield part
            part, size = [], 0
        part.append(peer)
        size += len(peer)
    if part:
        yield part


def _encode_peer(peer: Peer) -> Iterator[bytes]:
    """The entries for a peer, in the order in which the kernel must get them."""
    ranges = [wire.nested(0, _encode_range(each)) for each in sorted(peer.ranges)]
    key = wire.attribute(_PEER_KEY, peer.key)
    flags = 0 if peer.keeps_ranges else _REPLACE_RANGES
    first = wire.u32(_PEER_FLAGS, flags) + wire.u16(_KEEPALIVE, peer.keepalive_s)
    if peer.endpoint is not None:
        first += wire.attribute(_ENDPOINT, _encode_endpoint(peer.endpoint))
    if peer.shared_key is not None:
        first += wire.attribute(_SHARED_KEY, peer.shared_key)
    yield key + first + wire.nested(_RANGES, *ranges[:_RANGES_PER_ENTRY])
    for start in range(_RANGES_PER_ENTRY, len(ranges), _RANGES_PER_ENTRY):
        part = ranges[start : start + _RANGES_PER_ENTRY]
        yield key + wire.u32(_PEER_FLAGS, 0) + wire.nested(_RANGES, *part)


def _encode_range(allowed: Range) -> bytes:
    return (
        wire.u16(_RANGE_FAMILY, _FAMILIES[len(allowed.address)])
        + wire.attribute(_RANGE_ADDRESS, allowed.address)
        + wire.u8(_RANGE_LENGTH, allowed.length)
    )


def _encode_endpoint(endpoint: Endpoint) -> bytes:
    family = _FAMILIES[len(endpoint.address)]
    layout = _SOCKADDR if family == socket.AF_INET else _SOCKADDR6
    return layout.pack(family, endpoint.port.to_bytes(2, "big"), endpoint.address)


def _decode_peer(attributes: Mapping[int, bytes]) -> Peer:
    ranges = map(wire.parse_attributes, _listed(attributes.get(_RANGES, b"")))
    return Peer(
        key=attributes[_PEER_KEY],
        endpoint=_decode_endpoint(attributes.get(_ENDPOINT, b"")),
        ranges=frozenset(Range(each[_RANGE_ADDRESS], each[_RANGE_LENGTH][0]) for each in ranges),
        keepalive_s=wire.read_u16(attributes.get(_KEEPALIVE, b"\0\0")),
        shared_key=attributes.get(_SHARED_KEY, NO_SHARED_KEY),
        handshake_at=_TIMESPEC.unpack(attributes.get(_HANDSHAKE, bytes(16)))[0],
    )


def _decode_endpoint(payload: bytes) -> Endpoint | None:
    if len(payload) not in (_SOCKADDR.size, _SOCKADDR6.size):
        return None
    layout = _SOCKADDR if len(payload) == _SOCKADDR.size else _SOCKADDR6
    _, port, address = layout.unpack(payload)
    return Endpoint(address, int.from_bytes(port, "big"))


def _listed(payload: bytes) -> Iterator[bytes]:
    return (item for _, item in wire.split_attributes(payload))
