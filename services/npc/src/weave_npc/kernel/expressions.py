"""Rules as expressions of nf_tables, in the form in which nft writes them.

Other forms would work as well, but could make `nft list ruleset` fail for all users of the host.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Sequence

from weave_model import groups, trials
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.conntrack import FIRST_CLIENT_PORT
from weave_netlink.nftables import Code, Type, big, decide, expression, register
from weave_npc.core.enforcement.local_pods import SELF
from weave_npc.core.enforcement.rules import (
    AddressBetween,
    AddressIn,
    Condition,
    End,
    Kind,
    MidStream,
    PortAmong,
    PortIn,
    PortIs,
    Rule,
    SamePod,
    ServiceIn,
    ToThisNode,
)
from weave_npc.core.enforcement.sets import NamedSet
from weave_policy.facts import Protocol
from weave_policy.policy import Direction

ADDRESS = {Family.IPV4: Type.IPV4, Family.IPV6: Type.IPV6}
# IANA protocol numbers.
PROTOCOLS = {Protocol.TCP: 6, Protocol.UDP: 17, Protocol.SCTP: 132}
# The bit of a connection's label that marks it as forbidden by policies.
CUT_LABEL = 97
# The bits of connections that the policies of their destination, or of their source, have seen.
JUDGED_LABELS = {Direction.INGRESS: 98, Direction.EGRESS: 99}
# The bit of a connection whose first answer is in the record.
RECORDED_LABEL = 100
# The bit of a connection that npc's own table has judged, and not a saved copy of it.
SEALED_LABEL = 102

_CODES = {kind: Code[kind.name] for kind in Kind}
# Offset in the network header.
_ADDRESS = {
    (Family.IPV4, End.SOURCE): 12,
    (Family.IPV4, End.DESTINATION): 16,
    (Family.IPV6, End.SOURCE): 8,
    (Family.IPV6, End.DESTINATION): 24,
}
_FAMILY = {Family.IPV4: 2, Family.IPV6: 10}
_NEXT_HOP = {Family.IPV4: 1, Family.IPV6: 2}
_NETWORK, _TRANSPORT = 1, 2
_PRIORITY, _MARK, _IIFNAME, _OIFNAME, _NFPROTO, _L4PROTO = 2, 3, 6, 7, 15, 16
_EQUAL, _NOT_EQUAL, _AT_MOST, _AT_LEAST = 0, 1, 3, 5
_ESTABLISHED_OR_RELATED, _NEW, _UNTRACKED = 2 | 4, 8, 64
_SYN = 2
# The rules of a chain repeat many parts.
_RECENT = 256
_CT_STATE, _CT_DIRECTION, _CT_STATUS, _CT_LABELS = 0, 1, 2, 13
_ASSURED, _CONFIRMED, _DNAT = 4, 8, 32
_FIB_SOURCE, _FIB_DESTINATION, _FIB_TYPE, _LOCAL = 1, 2, 3, 2
_decide = functools.lru_cache(maxsize=_RECENT)(decide)


def rule_expressions(rule: Rule) -> bytes:
    """A rule of the core."""
    parts = [condition_expressions(condition) for condition in rule.conditions]
    if rule.counter:
        parts.append(count(rule.counter))
    parts.append(_decide(_CODES[rule.verdict.kind], rule.verdict.chain))
    return b"".join(parts)


def condition_expressions(condition: Condition) -> bytes:
    """One condition; the packet leaves the rule where it does not hold."""
    match condition:
        case AddressIn(end, members, is_negated):
            loaded = is_family(members.family) + address(end, members.family, 0)
            return loaded + _is_member(members, members.family.octets, is_negated=is_negated)
        case AddressBetween(end, family, first, last):
            loaded = is_family(family) + address(end, family, 0)
            return loaded + _is_between(first, last, family.octets)
        case PortIn(members, is_copy):
            family = members.family
            pod = is_family(family) + address(End.DESTINATION, family, 0)
            key = (_member(family) if is_copy else pod) + _port_key(family.octets)
            return key + _is_member(members, family.octets + 8)
        case ServiceIn(members):
            return _port_key(0) + _is_member(members, 8)
        case PortAmong(protocol, members):
            loaded = is_protocol(PROTOCOLS[protocol]) + payload(_TRANSPORT, 2, 2)
            return loaded + _is_member(members, 4)
        case PortIs(protocol, first, last):
            asked = is_protocol(PROTOCOLS[protocol])
            if condition.is_any:
                return asked
            return asked + payload(_TRANSPORT, 2, 2) + _is_between(first, last, 2)
        case SamePod(family):
            return is_in([End.SOURCE, End.DESTINATION], family, f"{SELF}{family}")
        case ToThisNode():
            return is_local(_FIB_DESTINATION)
        case MidStream():
            flags = payload(_TRANSPORT, 13, 1) + masked(bytes([_SYN]))
            is_new = tracking(_CT_STATE) + has_bits(struct.pack("=I", _NEW))
            return is_new + is_protocol(PROTOCOLS[Protocol.TCP]) + flags + compare(_EQUAL, b"\0")


def _is_between(first: int, last: int, octets: int) -> bytes:
    low, high = first.to_bytes(octets, "big"), last.to_bytes(octets, "big")
    if low == high:
        return compare(_EQUAL, low)
    return compare(_AT_LEAST, low) + compare(_AT_MOST, high)


def _is_member(named: NamedSet, loaded_bytes: int, *, is_negated: bool = False) -> bytes:
    """The loaded key is in a set. The key of a tagged set first gets the tag."""
    tag, key = named.tag, b""
    for at in range(0, len(tag), 4):
        # The value is the end of the expression.
        key += _constant(loaded_bytes + at)[:-4] + tag[at : at + 4]
    return key + _lookup(named.home, is_negated=is_negated)


@functools.cache
def _constant(offset: int) -> bytes:
    """Loads zero. nft cannot read a constant in a key, so it is a mark without its bits."""
    return meta(_MARK, offset) + masked(bytes(4), offset)


def reset() -> bytes:
    """Ends a TCP connection: its sender gets a reset."""
    answer = expression("reject", big(1, 1))
    return is_protocol(PROTOCOLS[Protocol.TCP]) + answer


def is_local(flag: int = _FIB_SOURCE) -> bytes:
    """The source (or the destination) is an address of this host."""
    found = expression("fib", big(1, 1), big(2, _FIB_TYPE), big(3, flag))
    return found + compare(_EQUAL, struct.pack("=I", _LOCAL))


def is_to_this_node() -> bytes:
    """The destination is an address of this host."""
    return is_local(_FIB_DESTINATION)


def is_confirmed() -> bytes:
    """An earlier packet of the connection has passed."""
    return _has_status(_CONFIRMED)


def is_assured() -> bytes:
    """The connection is more than one question with its answer."""
    return _has_status(_ASSURED)


def is_translated() -> bytes:
    """DNAT has changed the destination of the connection."""
    return _has_status(_DNAT)


def _has_status(bit: int) -> bytes:
    return tracking(_CT_STATUS) + has_bits(struct.pack("=I", bit))


def is_established() -> bytes:
    """The packet belongs to a connection that was allowed, or is an error about one."""
    mask = struct.pack("=I", _ESTABLISHED_OR_RELATED)
    return tracking(_CT_STATE) + has_bits(mask)


def is_tunnel_packet(*, leaves: bool) -> bytes:
    """The packet is untracked VXLAN, and does not leave or arrive by the device of a pod."""
    untracked = tracking(_CT_STATE) + has_bits(struct.pack("=I", _UNTRACKED))
    port = condition_expressions(PortIs(Protocol.UDP, FOOTPRINT.vxlan_port, FOOTPRINT.vxlan_port))
    device = meta(_OIFNAME if leaves else _IIFNAME)
    return untracked + port + device + compare(_NOT_EQUAL, FOOTPRINT.pod_link_prefix.encode())


def is_neighbour_discovery() -> bytes:
    """The packet is a neighbour solicitation or advertisement (RFC 4861)."""
    kind = is_family(Family.IPV6) + is_protocol(58) + payload(_TRANSPORT, 0, 1)
    return kind + compare(_AT_LEAST, bytes([135])) + compare(_AT_MOST, bytes([136]))


def is_cut() -> bytes:
    """The connection has the label of forbidden ones."""
    return tracking(_CT_LABELS) + has_bits(label_bits(CUT_LABEL))


def is_reply() -> bytes:
    """The packet goes to the end that has opened its connection."""
    return is_sent_by(End.DESTINATION)


def is_sent_by(end: End) -> bytes:
    """The packet comes from this end of its connection."""
    return tracking(_CT_DIRECTION) + compare(_EQUAL, bytes([end is End.DESTINATION]))


def seems_an_answer() -> bytes:
    """A datagram goes from a port as servers have it to a port as clients have it."""
    low, high = (struct.pack(">H", FIRST_CLIENT_PORT + offset) for offset in (-1, 0))
    source = payload(_TRANSPORT, 0, 2) + compare(_AT_MOST, low)
    destination = payload(_TRANSPORT, 2, 2) + compare(_AT_LEAST, high)
    return is_protocol(PROTOCOLS[Protocol.UDP]) + source + destination


def is_unjudged(direction: Direction) -> bytes:
    """The connection lacks the label of this direction."""
    return lacks_label(JUDGED_LABELS[direction])


def has_label(*numbers: int) -> bytes:
    """The connection has one of these labels."""
    return tracking(_CT_LABELS) + has_bits(label_bits(*numbers))


def trial_packets() -> tuple[bytes, bytes]:
    """The packet belongs to a trial of a router. The second test is for untracked packets."""
    priority = meta(_PRIORITY) + compare(_EQUAL, struct.pack("=I", trials.PRIORITY))
    return has_label(trials.LABEL), priority


def lacks_label(number: int) -> bytes:
    """The packet has a connection, and that lacks this label."""
    label = label_bits(number)
    return tracking(_CT_LABELS) + masked(label) + compare(_EQUAL, bytes(len(label)))


def was_judged(*directions: Direction) -> bytes:
    """npc's own table has given the connection the label of one of these directions."""
    judged = tracking(_CT_LABELS) + has_bits(label_bits(*(JUDGED_LABELS[d] for d in directions)))
    return judged + has_label(SEALED_LABEL)


def set_judged(direction: Direction) -> bytes:
    """Sets that label."""
    return set_label(JUDGED_LABELS[direction])


def set_label(number: int) -> bytes:
    """Sets a label. A connection gets room for labels only while there is such a rule."""
    value = expression("immediate", big(1, 1), _data(2, label_bits(number)))
    return value + expression("ct", big(4, 1), big(2, _CT_LABELS))


def label_bits(*labels: int) -> bytes:
    """The labels of a connection with only these, as the kernel stores them."""
    words = [0, 0, 0, 0]
    for label in labels:
        words[label // 32] |= 1 << label % 32
    return struct.pack("=4I", *words)


def led_by(end: End, family: Family, name: str) -> bytes:
    """The chain that a map has for an address decides; without one the rule does nothing."""
    return is_family(family) + address(end, family, 0) + _lookup(name, verdicts=True)


def led_by_member(family: Family, name: str) -> bytes:
    """Like `led_by`, for a copy of a multicast or broadcast packet. Its next hop is the member."""
    return _member(family) + _lookup(name, verdicts=True)


def is_to_member(family: Family, name: str) -> bytes:
    """The packet is such a copy, and its member is in a set."""
    return _member(family) + _lookup(name)


def _member(family: Family) -> bytes:
    lowest = groups.RANGES[family].to_bytes()
    to_group = address(End.DESTINATION, family, 0) + compare(_AT_LEAST, lowest)
    hop = expression("rt", big(2, _NEXT_HOP[family]), big(1, register(0)))
    return is_family(family) + to_group + hop


def is_multicast_from(sources: Prefix) -> bytes:
    """The packet goes from one of these addresses to a group."""
    family = sources.family
    parts = [is_family(family)]
    for end, block in ((End.DESTINATION, groups.RANGES[family]), (End.SOURCE, sources)):
        last = Prefix.host(family, block.end - 1)
        parts += address(end, family, 0), compare(_AT_LEAST, block.to_bytes())
        parts.append(compare(_AT_MOST, last.to_bytes()))
    return b"".join(parts)


@functools.lru_cache(maxsize=_RECENT)
def count(counter: str) -> bytes:
    """Counts with a named counter."""
    return expression("objref", wire.text(2, counter), big(1, 1))


def flow_key(family: Family) -> bytes:
    """Loads source, destination, protocol and port into the registers."""
    return pair_key(family) + _port_key(2 * family.octets)


def pair_key(family: Family) -> bytes:
    """Loads source and destination into the registers."""
    source, destination = (
        address(End.SOURCE, family, 0),
        address(End.DESTINATION, family, family.octets),
    )
    return is_family(family) + source + destination


def is_in(ends: Sequence[End], family: Family, name: str) -> bytes:
    """The addresses at some ends of the packet are in a set."""
    width = family.octets
    loaded = [address(end, family, number * width) for number, end in enumerate(ends)]
    return is_family(family) + b"".join(loaded) + _lookup(name)


@functools.cache
def is_protocol(number: int) -> bytes:
    """The packet has this protocol."""
    return meta(_L4PROTO) + compare(_EQUAL, bytes([number]))


def limit(
    rate: int, burst: int, *, is_over: bool = False, in_bytes: bool = False, period_s: int = 1
) -> bytes:
    """No more than so many packets or bytes pass on to the next expression, or only the others."""
    amount, period = rate.to_bytes(8, "big"), period_s.to_bytes(8, "big")
    parts = wire.attribute(1, amount), wire.attribute(2, period), big(3, burst), big(4, in_bytes)
    return expression("limit", *parts, big(5, is_over))


def log(group: int, prefix: str, snap_bytes: int) -> bytes:
    """Hands the first bytes of the packet to the listener of a group."""
    return expression(
        "log", wire.text(2, prefix), wire.u16_big_endian(1, group), big(3, snap_bytes)
    )


def zero_key() -> bytes:
    """Loads 0, for a set with one element. nft cannot read a constant key that it has listed."""
    return meta(_MARK) + masked(bytes(4))


def is_known(name: str) -> bytes:
    """The key in the registers is in a set."""
    return _lookup(name)


def is_unknown(name: str) -> bytes:
    """The key in the registers is not in a set."""
    return _lookup(name, is_negated=True)


def remember(name: str) -> bytes:
    """Adds the key in the registers to a set."""
    no_timeout = wire.attribute(6, bytes(8))
    return expression("dynset", big(4, 1), big(3, 0), wire.text(1, name), no_timeout, big(9, 0))


def refresh(name: str, *inner: bytes, timeout_s: int = 0) -> bytes:
    """Adds the key in the registers to a set, or renews it. `inner` is from `of_element`. Without
    `timeout_s`, the time of the set applies."""
    timeout = wire.attribute(6, (timeout_s * 1000).to_bytes(8, "big"))
    parts = big(4, 1), big(3, 1), wire.text(1, name), timeout
    return expression("dynset", *parts, *inner, big(9, 0))


def of_element(whole: bytes) -> bytes:
    """An expression of which each element of a set gets its own copy."""
    return wire.attribute(7, whole[wire.ATTRIBUTE.size :])


@functools.cache
def _port_key(offset: int) -> bytes:
    return meta(_L4PROTO, offset) + payload(_TRANSPORT, 2, 2, offset + 4)


@functools.cache
def is_family(family: Family) -> bytes:
    """The packet has this family."""
    return meta(_NFPROTO) + compare(_EQUAL, bytes([_FAMILY[family]]))


def address(end: End, family: Family, offset: int) -> bytes:
    """Loads the address of one end."""
    return payload(_NETWORK, _ADDRESS[family, end], family.octets, offset)


@functools.cache
def payload(base: int, start: int, length: int, offset: int = 0) -> bytes:
    """Loads bytes of a header into the registers."""
    parts = big(1, register(offset)), big(2, base), big(3, start), big(4, length)
    return expression("payload", *parts)


@functools.cache
def meta(key: int, offset: int = 0) -> bytes:
    """Loads a fact about the packet."""
    return expression("meta", big(2, key), big(1, register(offset)))


def tracking(key: int) -> bytes:
    """Loads a fact about the connection."""
    return expression("ct", big(1, 1), big(2, key))


@functools.cache
def has_bits(mask: bytes) -> bytes:
    """The loaded value has one of these bits."""
    return masked(mask) + compare(_NOT_EQUAL, bytes(len(mask)))


def masked(mask: bytes, offset: int = 0) -> bytes:
    """Keeps only these bits of the loaded value."""
    return expression(
        "bitwise",
        big(1, register(offset)),
        big(2, register(offset)),
        big(3, len(mask)),
        big(6, 0),
        _data(4, mask),
        _data(5, bytes(len(mask))),
    )


@functools.lru_cache(maxsize=_RECENT)
def compare(operation: int, value: bytes) -> bytes:
    """Compares the loaded value."""
    return expression("cmp", big(1, 1), big(2, operation), _data(3, value))


@functools.lru_cache(maxsize=_RECENT)
def _lookup(name: str, *, verdicts: bool = False, is_negated: bool = False) -> bytes:
    parts = [wire.text(1, name), big(2, 1)]
    if verdicts:
        parts.append(big(3, 0))
    return expression("lookup", *parts, big(5, int(is_negated)))


def _data(kind: int, value: bytes) -> bytes:
    return wire.attribute(kind, wire.attribute(1, value))
