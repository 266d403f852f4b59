"""Permanent neighbour entries and the forwarding entries of VXLAN devices."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Hashable, Mapping

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF, FAMILY
from weave_netlink.wire import Message, Request
from weave_router.core.state import FdbEntry, Neighbour

RTM_NEWNEIGH = 28
RTM_DELNEIGH = 29
RTM_GETNEIGH = 30

_NDMSG = struct.Struct("=BxxxiHBB")
_NDA_DST = 1
_NDA_LLADDR = 2
_NDA_PORT = 6
_NUD_PERMANENT = 0x80
_NTF_SELF = 0x02
# NDA_CACHEINFO: its header, and its length with that.
_AGES, _AGES_BYTES = wire.attribute(3, bytes(16))[:4], 20


def set_neighbour(entry: Neighbour, index: int) -> Request:
    """Creates or corrects a permanent entry."""
    payload = _NDMSG.pack(AF[entry.address.family], index, _NUD_PERMANENT, 0, 0)
    payload += wire.attribute(_NDA_DST, entry.address.to_bytes())
    payload += wire.attribute(_NDA_LLADDR, entry.mac)
    return Request(RTM_NEWNEIGH, wire.NLM_F_CREATE | wire.NLM_F_REPLACE, payload, entry)


def remove_neighbour(entry: Neighbour, index: int) -> Request:
    """Removes an entry. Succeeds if it is already gone."""
    payload = _NDMSG.pack(AF[entry.address.family], index, 0, 0, 0)
    payload += wire.attribute(_NDA_DST, entry.address.to_bytes())
    return Request(RTM_DELNEIGH, 0, payload, entry, (errno.ENOENT, errno.ENODEV, errno.ENXIO))


def get_neighbour(address: Prefix, index: int) -> Request:
    """One entry of a device."""
    payload = _NDMSG.pack(AF[address.family], index, 0, 0, 0)
    payload += wire.attribute(_NDA_DST, address.to_bytes())
    return Request(RTM_GETNEIGH, 0, payload, f"neighbour {address}")


def decode_mac(message: Message) -> bytes:
    """The hardware address of an entry. Empty: it is not known yet."""
    return wire.parse_attributes(message.payload, _NDMSG.size).get(_NDA_LLADDR, b"")


def dump_neighbours(family: Family) -> Request:
    """All neighbours of a family."""
    return Request(RTM_GETNEIGH, 0, _NDMSG.pack(AF[family], 0, 0, 0, 0), "neighbours")


def decode_neighbour(message: Message, names: Mapping[int, str]) -> Neighbour | None:
    """A permanent entry of one of the named devices; None for any other."""
    family_number, index, state, _, _ = _NDMSG.unpack_from(message.payload)
    name = names.get(index)
    if family_number not in FAMILY or not state & _NUD_PERMANENT or name is None:
        return None
    attributes = wire.parse_attributes(message.payload, _NDMSG.size)
    raw = attributes.get(_NDA_DST)
    if raw is None:
        return None
    address = Prefix.from_bytes(raw, len(raw) * 8)
    return Neighbour(name, address, attributes.get(_NDA_LLADDR, b""))


def set_fdb(entry: FdbEntry, index: int) -> Request:
    """Sets the tunnel end of a MAC address. Replaces another end of the same address."""
    flags = wire.NLM_F_CREATE | wire.NLM_F_REPLACE
    return Request(RTM_NEWNEIGH, flags, _fdb_payload(entry, index), entry)


def remove_fdb(entry: FdbEntry, index: int) -> Request:
    """Removes a forwarding entry. Succeeds if it is already gone."""
    return Request(RTM_DELNEIGH, 0, _fdb_payload(entry, index), entry, (errno.ENOENT, errno.ENODEV))


def dump_fdb(index: int) -> Request:
    """The forwarding entries of one device."""
    payload = _NDMSG.pack(socket.AF_BRIDGE, index, 0, 0, 0)
    return Request(RTM_GETNEIGH, 0, payload, "forwarding entries")


def decode_fdb(message: Message, names: Mapping[int, str]) -> FdbEntry | None:
    """An entry of one of the named devices. None for other devices and for
    entries without a tunnel end."""
    _, index, _, flags, _ = _NDMSG.unpack_from(message.payload)
    name = names.get(index)
    attributes = wire.parse_attributes(message.payload, _NDMSG.size)
    raw = attributes.get(_NDA_DST)
    if name is None or raw is None or not flags & _NTF_SELF:
        return None
    remote = Prefix.from_bytes(raw, len(raw) * 8)
    # The kernel names a port only if the device has another one.
    port = int.from_bytes(attributes.get(_NDA_PORT, b""), "big")
    return FdbEntry(name, attributes.get(_NDA_LLADDR, b""), remote, port)


def decode_key(message: Message, names: Mapping[int, str]) -> Hashable:
    """The key of the neighbour or forwarding entry in an event. None: it has none."""
    family_number, index, _, _, _ = _NDMSG.unpack_from(message.payload)
    if family_number == socket.AF_BRIDGE:
        return decode_fdb(message, names)
    raw = wire.parse_attributes(message.payload, _NDMSG.size).get(_NDA_DST)
    if family_number not in FAMILY or raw is None:
        return None
    return names.get(index), Prefix.from_bytes(raw, len(raw) * 8)


def without_ages(payload: bytes) -> bytes:
    """An entry without the ages at its end, which differ in each dump."""
    return payload[:-_AGES_BYTES] if payload.startswith(_AGES, -_AGES_BYTES) else payload


def _fdb_payload(entry: FdbEntry, index: int) -> bytes:
    return (
        _NDMSG.pack(socket.AF_BRIDGE, index, _NUD_PERMANENT, _NTF_SELF, 0)
        + wire.attribute(_NDA_LLADDR, entry.mac)
        + wire.attribute(_NDA_DST, entry.remote.to_bytes())
        + (wire.u16_big_endian(_NDA_PORT, entry.port) if entry.port else b"")
    )
