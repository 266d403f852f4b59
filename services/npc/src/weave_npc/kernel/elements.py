"""Encodes elements of sets for the kernel, and decodes them."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from hashlib import blake2b

from weave_model.prefix import Family, Prefix, coalesce, cover
from weave_netlink import wire
from weave_netlink.nftables import Code, Messages, SetFlag, Type, element, verdict
from weave_netlink.wire import Message, Request
from weave_npc.core.enforcement.rules import PortElement, Service
from weave_npc.core.enforcement.table import (
    Element,
    Elements,
    Holds,
    Led,
    Pair,
    SetContent,
    SetKind,
)
from weave_npc.core.names.lookups import Allowed, Lookup
from weave_npc.kernel.expressions import ADDRESS, PROTOCOLS

_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}
_FLAGS = {Holds.BLOCKS: SetFlag.INTERVAL, Holds.CHAINS: SetFlag.MAP}
# The key of a lookup has its pod as an IPv6 address, its address, and a hash of its comment.
_MAPPED_IPV4 = bytes(10) + b"\xff\xff"
_STATES = {True: "open", False: "expired"}


def declare(messages: Messages, name: str, kind: SetKind) -> Request:
    """The request that makes a set."""
    address = ADDRESS[kind.family]
    keys = {
        Holds.PORTS: [address, Type.PROTOCOL, Type.PORT],
        Holds.SERVICES: [Type.PROTOCOL, Type.PORT],
        Holds.PAIRS: [address, address],
        Holds.LOOKUPS: [Type.IPV6, address, Type.MARK, Type.MARK],
    }
    return messages.set(name, keys.get(kind.holds, [address]), _FLAGS.get(kind.holds, SetFlag(0)))


def encode(elements: Iterable[Element]) -> Iterator[bytes]:
    """The elements of a set that has no blocks."""
    for each in elements:
        data = verdict(Code.GOTO, each.chain) if isinstance(each, Led) else b""
        yield element(
            _pack(each), data, comment=_comment(each) if isinstance(each, Allowed) else ""
        )


def encode_keys(elements: Iterable[Element]) -> Iterator[bytes]:
    """The same to remove them."""
    return (element(_pack(each)) for each in elements)


def encode_content(content: SetContent) -> Iterator[bytes]:
    """All elements of a set of any kind."""
    if content.kind.holds is not Holds.BLOCKS:
        return encode(content.elements)
    blocks = (each for each in content.elements if isinstance(each, Prefix))
    return _encode_blocks(content.kind.family, blocks)


def decode(kind: SetKind, messages: Iterable[Message]) -> Elements:
    """All elements of a set, from the messages that list them."""
    listed = [each for message in messages for each in _elements_of(message)]
    if kind.holds is Holds.BLOCKS:
        return frozenset(_decode_blocks(kind.family, listed))
    return frozenset(_decode(kind, each) for each in listed)


def keys(messages: Iterable[Message]) -> list[bytes]:
    """The keys of a set of any kind, from the messages that list its elements."""
    return [_key(each) for message in messages for each in _elements_of(message)]


def _pack(each: Element) -> bytes:
    match each:
        case PortElement(address, protocol, port):
            return address.to_bytes() + _pack(Service(protocol, port))
        case Service(protocol, port):
            return struct.pack(">B3xH2x", PROTOCOLS[protocol], port)
        case Pair(source, destination):
            return source.to_bytes() + destination.to_bytes()
        case Led(address):
            return address.to_bytes()
        case Prefix():
            return each.to_bytes()
        case Allowed(Lookup(pod, _, address)):
            digest = blake2b(_comment(each).encode(), digest_size=8).digest()
            return (_MAPPED_IPV4 + pod.to_bytes())[-16:] + address.to_bytes() + digest


def _comment(allowed: Allowed) -> str:
    return f"{_STATES[allowed.is_open]} {allowed.lookup.name}"


def _decode_lookup(key: bytes, user_data: bytes) -> Allowed:
    state, _, name = user_data[2:-1].decode("ascii", "ignore").partition(" ")
    ends = key[:16].removeprefix(_MAPPED_IPV4), key[16:-8]
    pod, address = (Prefix.from_bytes(each, len(each) * 8) for each in ends)
    return Allowed(Lookup(pod, name, address), state == _STATES[True])


def _encode_blocks(family: Family, blocks: Iterable[Prefix]) -> Iterator[bytes]:
    """The start of each interval, and the first address after it. Adjacent intervals are merged."""
    edges: list[int] = []
    for block in coalesce(blocks):
        if edges and edges[-1] == block.address:
            edges.pop()
        else:
            edges.append(block.address)
        edges.append(block.end)
    for position, edge in enumerate(edges):
        if edge < 1 << family.bits:
            key = edge.to_bytes(family.octets, "big")
            yield element(key, ends_interval=position % 2 == 1)


def _decode_blocks(family: Family, listed: Iterable[dict[int, bytes]]) -> Iterator[Prefix]:
    edges = sorted(int.from_bytes(_key(each), "big") for each in listed)
    if len(edges) % 2:
        edges.append(1 << family.bits)
    for start, end in zip(edges[::2], edges[1::2], strict=True):
        yield from cover(family, start, end)


def _decode(kind: SetKind, attributes: dict[int, bytes]) -> Element:
    key, width = _key(attributes), kind.family.octets
    if kind.holds is Holds.SERVICES:
        return _decode_service(key)
    if kind.holds is Holds.LOOKUPS:
        return _decode_lookup(key, attributes.get(6, b""))
    address = Prefix.from_bytes(key[:width], width * 8)
    match kind.holds:
        case Holds.PORTS:
            return PortElement(address, *_decode_service(key[width:]))
        case Holds.PAIRS:
            return Pair(address, Prefix.from_bytes(key[width : 2 * width], width * 8))
        case Holds.CHAINS:
            found = wire.parse_attributes(wire.parse_attributes(attributes[2])[2])
            return Led(address, wire.read_text(found[2]))
        case _:
            return address


def _decode_service(key: bytes) -> Service:
    number, port = struct.unpack_from(">B3xH", key)
    return Service(_PROTOCOL_NAMES[number], port)


def _elements_of(message: Message) -> Iterator[dict[int, bytes]]:
    """The attributes of each element; a list has many attributes of one type."""
    elements = wire.parse_attributes(message.payload, 4).get(3, b"")
    for _, payload in wire.split_attributes(elements):
        yield wire.parse_attributes(payload)


def _key(attributes: dict[int, bytes]) -> bytes:
    return wire.parse_attributes(attributes[1])[1]
