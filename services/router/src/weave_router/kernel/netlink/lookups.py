"""Policy rules of a sandbox. Packets from one source, or all packets, use a certain table."""

from __future__ import annotations

import errno
import struct
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF, FAMILY
from weave_netlink.wire import Message, Request
from weave_router.core.state import ROUTE_PROTOCOL
from weave_router.kernel.netlink.rules import RTM_DELRULE, RTM_NEWRULE

_FIB_RULE = struct.Struct("=BBBBBBBBI")
_FRA_DST = 1
_FRA_SRC = 2
_FRA_PRIORITY = 6
_FRA_SUPPRESS_PREFIXLEN = 14
_FRA_TABLE = 15
_FRA_PROTOCOL = 21
_FR_ACT_TO_TBL = 1


@dataclass(frozen=True, slots=True)
class Lookup:
    """One rule. Without `source` and `destination` it applies to all packets."""

    family: Family
    preference: int
    table: int
    source: Prefix | None = None
    # `decode` reads neither.
    destination: Prefix | None = None
    skips_default: bool = False


def add(lookup: Lookup) -> Request:
    """Adds a rule. Succeeds if it already exists."""
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return Request(RTM_NEWRULE, flags, _payload(lookup), lookup, tolerated=(errno.EEXIST,))


def remove(lookup: Lookup) -> Request:
    """Removes a rule. Succeeds if it is already gone."""
    return Request(RTM_DELRULE, 0, _payload(lookup), lookup, tolerated=(errno.ENOENT,))


def decode(message: Message) -> Lookup | None:
    """A rule that the router may have created. None for any other."""
    family_number, _, source_length, *_ = _FIB_RULE.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _FIB_RULE.size)
    family = FAMILY.get(family_number)
    if family is None or attributes.get(_FRA_PROTOCOL, b"\0")[0] != ROUTE_PROTOCOL:
        return None
    source = attributes.get(_FRA_SRC)
    return Lookup(
        family,
        wire.read_u32(attributes[_FRA_PRIORITY]) if _FRA_PRIORITY in attributes else 0,
        wire.read_u32(attributes[_FRA_TABLE]) if _FRA_TABLE in attributes else 0,
        Prefix.from_bytes(source, source_length) if source else None,
    )


def _payload(lookup: Lookup) -> bytes:
    source = lookup.source
    length = source.length if source is not None else 0
    destination = lookup.destination
    to_length = destination.length if destination is not None else 0
    parts = [
        _FIB_RULE.pack(AF[lookup.family], to_length, length, 0, 0, 0, 0, _FR_ACT_TO_TBL, 0),
        wire.u32(_FRA_PRIORITY, lookup.preference),
        wire.u32(_FRA_TABLE, lookup.table),
        wire.u8(_FRA_PROTOCOL, ROUTE_PROTOCOL),
    ]
    if source is not None:
        parts.append(wire.attribute(_FRA_SRC, source.to_bytes()))
    if destination is not None:
        parts.append(wire.attribute(_FRA_DST, destination.to_bytes()))
    if lookup.skips_default:
        parts.append(wire.u32(_FRA_SUPPRESS_PREFIXLEN, 0))
    return b"".join(parts)
