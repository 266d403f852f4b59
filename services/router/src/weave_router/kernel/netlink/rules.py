"""Policy rules: ours, and the parts of the host's rules that determine
which table a packet uses."""

from __future__ import annotations

import errno
import struct
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF, FAMILY
from weave_netlink.wire import Message, Request
from weave_router.core.rules.closed_ports import TUNNEL_PORT, UDP
from weave_router.core.state import (
    EGRESS_MASK,
    LAST_PREFERENCE,
    LAST_RESORT_TABLE,
    RELAY_TABLE,
    ROUTE_PROTOCOL,
    Rule,
)
from weave_router.core.underlay import SourceRule
from weave_router.kernel.netlink.routes import RTPROT_KERNEL

RTM_NEWRULE = 32
RTM_DELRULE = 33
RTM_GETRULE = 34

# struct fib_rule_hdr: family, lengths of destination and source, TOS, table, action, flags.
_HEADER = struct.Struct("=BBBBBxxBI")
_FRA_DST = 1
_FRA_SRC = 2
_FRA_IIFNAME = 3
_FRA_GOTO = 4
_FRA_PRIORITY = 6
_FRA_FWMARK = 10
_FRA_SUPPRESS_PREFIXLEN = 14
_FRA_TABLE = 15
_FRA_FWMASK = 16
_FRA_PROTOCOL = 21
_FRA_IP_PROTO = 22
_FRA_DPORT_RANGE = 24
# The protocol, and type and code. A route lookup has these two in the place of the destination port
# (union flowi_uli in net/flow.h).
_PORT_UNREACHABLE = {Family.IPV4: (1, 0x0303), Family.IPV6: (58, 0x0104)}
# Other selectors of a rule (linux/fib_rules.h): source, device, mark, tunnel, user, ports.
_SELECTORS = frozenset({2, 3, 10, 12, 16, 17, 19, 20, 22, 23, 24, *range(25, 40)})
_TO_TABLE = 1
_GOTO = 2
# Blackhole, unreachable, prohibit.
_REFUSING = frozenset({6, 7, 8})
_INVERT = 2
_NO_LIMIT = 0xFFFFFFFF


@dataclass(frozen=True, slots=True)
class FoundRule:
    """Any policy rule. `table` 0: the rule itself rejects packets."""

    family: Family
    preference: int
    table: int
    destination: Prefix | None = None
    # The rule selects packets by more than their destination.
    is_selective: bool = False
    # The rule ignores routes of the table with a shorter prefix.
    shortest: int = 0


def add(rule: Rule) -> Request:
    """Adds a policy rule."""
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return Request(RTM_NEWRULE, flags, _payload(rule), rule, tolerated=(errno.EEXIST,))


def remove(rule: Rule) -> Request:
    """Removes a policy rule. Succeeds if it is already gone."""
    return Request(RTM_DELRULE, 0, _payload(rule), rule, tolerated=(errno.ENOENT,))


def dump(family: Family) -> Request:
    """All policy rules of a family."""
    payload = _HEADER.pack(AF[family], 0, 0, 0, 0, 0, 0)
    return Request(RTM_GETRULE, 0, payload, "rules")


def decode(message: Message) -> Rule | None:
    """One of our rules; None for any other."""
    family_number, length, source_length, _, table, _, _ = _HEADER.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _HEADER.size)
    destination, mark = attributes.get(_FRA_DST), _number(attributes, _FRA_FWMARK, 0)
    goto = _number(attributes, _FRA_GOTO, 0)
    source = attributes.get(_FRA_SRC) if goto == LAST_PREFERENCE else None
    table = _number(attributes, _FRA_TABLE, table)
    may_be_ours = destination or mark or source or table == LAST_RESORT_TABLE
    if family_number not in FAMILY or not may_be_ours:
        return None
    rule = Rule(
        preference=_number(attributes, _FRA_PRIORITY, 0),
        table=table,
        destination=Prefix.from_bytes(destination or bytes(FAMILY[family_number].octets), length),
        mark=mark,
        shortest=_shortest(attributes),
        goto=goto,
        errors_from=Prefix.from_bytes(source, source_length) if source else None,
    )
    return rule if attributes.get(_FRA_PROTOCOL, b"\0")[0] == _protocol(rule) else None


def decode_foreign(message: Message) -> FoundRule | None:
    """A rule of the host that leads to a table or rejects packets. None for any other."""
    family_number, length, _, _, table, action, flags = _HEADER.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _HEADER.size)
    family = FAMILY.get(family_number)
    if family is None or decode(message) or action not in (_TO_TABLE, *_REFUSING):
        return None
    destination = attributes.get(_FRA_DST)
    is_inverted = bool(flags & _INVERT)
    return FoundRule(
        family=family,
        preference=_number(attributes, _FRA_PRIORITY, 0),
        table=_number(attributes, _FRA_TABLE, table) if action == _TO_TABLE else 0,
        destination=(
            Prefix.from_bytes(destination, length) if destination and not is_inverted else None
        ),
        is_selective=is_inverted or not _SELECTORS.isdisjoint(attributes),
        shortest=_shortest(attributes),
    )


def decode_source(message: Message) -> SourceRule | None:
    """A rule of the host that chooses a table for its own packets by their addresses alone."""
    _, _, length, service, _, _, flags = _HEADER.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _HEADER.size)
    others = _SELECTORS.intersection(attributes) - {_FRA_SRC}
    if attributes.get(_FRA_IIFNAME) == b"lo\0":
        others -= {_FRA_IIFNAME}
    found = decode_foreign(message)
    if not (found and found.table and length) or others or service or flags & _INVERT:
        return None
    source = Prefix.from_bytes(attributes[_FRA_SRC], len(attributes[_FRA_SRC]) * 8)
    # The kernel keeps the host bits of `from 192.0.2.10/24`.
    shift = found.family.bits - length
    network = Prefix(found.family, source.address >> shift << shift, length)
    destination = found.destination or Prefix(found.family, 0, 0)
    return SourceRule(network, found.preference, found.table, destination, found.shortest)


def _shortest(attributes: dict[int, bytes]) -> int:
    suppressed = _number(attributes, _FRA_SUPPRESS_PREFIXLEN, _NO_LIMIT)
    return 0 if suppressed == _NO_LIMIT else suppressed + 1


def _protocol(rule: Rule) -> int:
    """A restart of systemd-networkd removes routes of pods, and all rules but the kernel's."""
    return RTPROT_KERNEL if rule.is_guard else ROUTE_PROTOCOL


def _number(attributes: dict[int, bytes], kind: int, default: int) -> int:
    return wire.read_u32(attributes[kind]) if kind in attributes else default


def _errors_from(source: Prefix) -> bytes:
    own = _own_packets(*_PORT_UNREACHABLE[source.family])
    return wire.attribute(_FRA_SRC, source.to_bytes()) + own


def _own_packets(protocol: int, port: int) -> bytes:
    parts = (
        # With any other device, the kernel would dissect each forwarded packet for this rule.
        wire.text(_FRA_IIFNAME, "lo"),
        wire.u8(_FRA_IP_PROTO, protocol),
        wire.attribute(_FRA_DPORT_RANGE, struct.pack("=HH", port, port)),
    )
    return b"".join(parts)


def _payload(rule: Rule) -> bytes:
    to, source, action = rule.destination, rule.errors_from, _GOTO if rule.goto else _TO_TABLE
    flags, length = _INVERT if rule.table == RELAY_TABLE else 0, source.length if source else 0
    parts = (
        _HEADER.pack(AF[to.family], to.length, length, 0, 0, action, flags),
        _own_packets(UDP, TUNNEL_PORT) if flags else b"",
        _errors_from(source) if source else b"",
        wire.u32(_FRA_PRIORITY, rule.preference),
        wire.u32(_FRA_GOTO, rule.goto) if rule.goto else wire.u32(_FRA_TABLE, rule.table),
        wire.u8(_FRA_PROTOCOL, _protocol(rule)),
        wire.attribute(_FRA_DST, to.to_bytes()) if to.length else b"",
        wire.u32(_FRA_FWMARK, rule.mark) + wire.u32(_FRA_FWMASK, EGRESS_MASK) if rule.mark else b"",
        wire.u32(_FRA_SUPPRESS_PREFIXLEN, rule.shortest - 1) if rule.shortest else b"",
    )
    return b"".join(parts)
