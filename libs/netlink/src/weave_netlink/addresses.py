"""Addresses of devices."""

from __future__ import annotations

import errno
import socket
import struct
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.wire import Message, Request

RTM_NEWADDR = 20
RTM_DELADDR = 21
RTM_GETADDR = 22
# RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR.
GROUPS = 0x10 | 0x100

_IFADDR = struct.Struct("=BBBBI")
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_BROADCAST = 4
_IFA_FLAGS = 8
_IFA_TARGET_NETNSID = 10
_IFA_F_NODAD = 0x02
_IFA_F_DEPRECATED = 0x20
_IFA_F_TENTATIVE = 0x40
_IFA_F_NOPREFIXROUTE = 0x200

SCOPE_GLOBAL = 0
SCOPE_LINK = 253

AF = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}
FAMILY = {int(value): key for key, value in AF.items()}


@dataclass(frozen=True, slots=True)
class FoundAddress:
    """An address of the device with this index. `length` is that of the network on the link."""

    index: int
    address: Prefix
    length: int
    scope: int
    # Duplicate detection has not ended, or has failed.
    is_tentative: bool = False
    # The kernel avoids it as a source.
    is_deprecated: bool = False


def add(
    index: int,
    prefix: Prefix,
    *,
    link_scope: bool,
    subject: object,
    length: int = 0,
    has_route: bool = True,
    broadcast: Prefix | None = None,
) -> Request:
    """Gives a device an address that is usable at once. Succeeds if the address exists.

    `length` is that of the network on the link. 0: full length. `has_route`: add one to it.
    """
    scope = SCOPE_LINK if link_scope else SCOPE_GLOBAL
    payload = _payload(index, prefix, length or prefix.length, scope)
    if prefix.family is Family.IPV6:
        # No duplicate detection: it takes a second, and fails if a device has no carrier.
        payload += wire.u32(_IFA_FLAGS, _IFA_F_NODAD | (0 if has_route else _IFA_F_NOPREFIXROUTE))
    elif length and not has_route:
        payload += wire.u32(_IFA_FLAGS, _IFA_F_NOPREFIXROUTE)
    if broadcast is not None:
        payload += wire.attribute(_IFA_BROADCAST, broadcast.to_bytes())
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return Request(RTM_NEWADDR, flags, payload, subject, tolerated=(errno.EEXIST,))


def remove(index: int, prefix: Prefix, length: int, subject: object) -> Request:
    """Removes an address. Succeeds if it is already gone."""
    payload = _IFADDR.pack(AF[prefix.family], length, 0, 0, index)
    payload += wire.attribute(_IFA_LOCAL, prefix.to_bytes())
    tolerated = (errno.EADDRNOTAVAIL, errno.ENODEV)
    return Request(RTM_DELADDR, 0, payload, subject, tolerated)


def dump(nsid: int | None = None) -> Request:
    """All addresses of both families. `nsid`: the kernel's number of another namespace."""
    payload = _IFADDR.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
    if nsid is not None:
        payload += wire.u32(_IFA_TARGET_NETNSID, nsid)
    return Request(RTM_GETADDR, 0, payload, "addresses")


def decode(message: Message) -> FoundAddress | None:
    """The contents of an address message. None for other families."""
    family_number, length, flags, scope, index = _IFADDR.unpack_from(message.payload)
    family = FAMILY.get(family_number)
    attributes = wire.parse_attributes(message.payload, _IFADDR.size)
    raw = attributes.get(_IFA_LOCAL, attributes.get(_IFA_ADDRESS))
    if family is None or raw is None:
        return None
    return FoundAddress(
        index,
        Prefix.from_bytes(raw, family.bits),
        length,
        scope,
        is_tentative=bool(flags & _IFA_F_TENTATIVE),
        # IPv4 has the flag, too, but ignores it.
        is_deprecated=family is Family.IPV6 and bool(flags & _IFA_F_DEPRECATED),
    )


def _payload(index: int, prefix: Prefix, length: int, scope: int) -> bytes:
    raw = prefix.to_bytes()
    return (
        _IFADDR.pack(AF[prefix.family], length, 0, scope, index)
        + wire.attribute(_IFA_LOCAL, raw)
        + wire.attribute(_IFA_ADDRESS, raw)
    )
