"""Encodes elements of sets for the kernel, and decodes them."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from hashlib import blake2b

from weave_model.prefix import Prefix
from weave_netlink import wire
from weave_netlink.nftables import Code, Messages, SetFlag, Type, element, verdict
from weave_netlink.wire import Message, Request
from weave_npc.core.enforcement.sets import TAG, PortElement, Service, SetElement, Span
from weave_npc.core.enforcement.table import (
    Element,
    Elements,
    Holds,
    Led,
    Pair,
    SetContent,
    SetKind,
    Tagged,
)
from weave_npc.core.names.lookups import Allowed, Lookup
from weave_npc.kernel.expressions import ADDRESS, PROTOCOLS

_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}
_SPANS = Holds.BLOCKS, Holds.RANGES
_FLAGS = dict.fromkeys(_SPANS, SetFlag.INTERVAL) | {Holds.CHAINS: SetFlag.MAP}
# The key of a lookup has its pod as an IPv6 address, its address, and a hash of its comment.
_MAPPED_IPV4 = bytes(10) + b"\xff\xff"
_STATES = {True: "open", False: "expired"}


def declare(messages: Messages, name: str, kind: SetKind) -> Request:
    """The request that makes a set."""
    address = ADDRESS[kind.family]
    keys = {
        Holds.PORTS: [address, Type.PROTOCOL, Type.PORT],
        Holds.SERVICES: [Type.PROTOCOL, Type.PORT],
        Holds.RANGES: [Type.PORT],
        Holds.PAIRS: [address, address],
        Holds.LOOKUPS: [Type.IPV6, address, Type.MARK, Type.MARK],
    }
    key = keys.get(kind.holds, [address]) + [Type.MARK, Type.MARK] * kind.is_tagged
    return messages.set(name, key, _FLAGS.get(kind.holds, SetFlag(0)))


def encode(elements: Iterable[Element]) -> Iterator[bytes]:
    """The elements of a set that has no spans."""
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
    if content.kind.holds not in _SPANS:
        return encode(content.elements)
    spans = sorted(each for each in content.elements if isinstance(each, Span))
    return _encode_spans(_octets(content.kind), spans)


def decode(kind: SetKind, messages: Iterable[Message]) -> Elements:
    """All elements of a set, from the messages that list them."""
    listed = [each for message in messages for each in _elements_of(message)]
    if kind.holds in _SPANS:
        return frozenset(_decode_spans(_octets(kind), listed))
    if kind.is_tagged:
        found = map(_key, listed)
        return frozenset(Tagged(_decode_member(kind, key), key[-TAG.size :]) for key in found)
    return frozenset(_decode(kind, each) for each in listed)


def keys(messages: Iterable[Message]) -> list[bytes]:
    """The keys of a set of any kind, from the messages that list its elements."""
    return [_key(each) for message in messages for each in _elements_of(message)]


def _pack(each: Element) -> bytes:
    match each:
        case Tagged(member, tag):
            return _pack(member) + tag
        case Span():
            raise TypeError("a span has two keys")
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


def _octets(kind: SetKind) -> int:
    return 2 if kind.holds is Holds.RANGES else kind.family.octets


def _encode_spans(octets: int, spans: Iterable[Span]) -> Iterator[bytes]:
    """The start of each span, and the first number after it. No two of them touch."""
    for start, end in spans:
        yield element(start.to_bytes(octets, "big"))
        if end < 1 << 8 * octets:
            yield element(end.to_bytes(octets, "big"), ends_interval=True)


def _decode_spans(octets: int, listed: Iterable[dict[int, bytes]]) -> Iterator[Span]:
    edges = sorted(int.from_bytes(_key(each), "big") for each in listed)
    if len(edges) % 2:
        edges.append(1 << 8 * octets)
    return map(Span, edges[::2], edges[1::2], strict=False)


def _decode(kind: SetKind, attributes: dict[int, bytes]) -> Element:
    key, width = _key(attributes), kind.family.octets
    if kind.holds is Holds.LOOKUPS:
        return _decode_lookup(key, attributes.get(6, b""))
    address = Prefix.from_bytes(key[:width], width * 8)
    match kind.holds:
        case Holds.PAIRS:
            return Pair(address, Prefix.from_bytes(key[width : 2 * width], width * 8))
        case Holds.CHAINS:
            found = wire.parse_attributes(wire.parse_attributes(attributes[2])[2])
            return Led(address, wire.read_text(found[2]))
        case _:
            return address


def _decode_member(kind: SetKind, key: bytes) -> SetElement:
    if kind.holds is Holds.SERVICES:
        return _decode_service(key)
    width = kind.family.octets
    address = Prefix.from_bytes(key[:width], width * 8)
    if kind.holds is Holds.PORTS:
        return PortElement(address, *_decode_service(key[width:]))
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
