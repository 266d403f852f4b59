"""Tells what a rule of nft or iptables-nft does. A rule with an unknown part counts as named."""

from __future__ import annotations

import re
import socket
import struct

from weave_kubernetes.old_networks import felix
from weave_netlink import wire
from weave_netlink.nftables import Code
from weave_router.core.rules.catch_all import Effect, ForeignRule
from weave_router.kernel.firewall.objects import COUNTER, Expression, Rule, number

_VERDICTS: dict[int | None, Effect] = {
    Code.ACCEPT: Effect.ACCEPT,
    Code.DROP: Effect.REFUSE,
    Code.RETURN: Effect.RETURN,
    Code.JUMP: Effect.JUMP,
    Code.GOTO: Effect.GOTO,
}
_LOGS = {"log", "LOG", "NFLOG"}
_REJECTS = {"reject", "REJECT"}
_NO_CONDITIONS = {"counter", "comment", "immediate", *_LOGS, *_REJECTS}
# linux/netfilter/nf_tables.h: NFT_META_*, NFT_CT_STATE, NFT_CMP_*.
_NFPROTO, _L4PROTO, _STATE, _EQUAL, _UNEQUAL = 15, 16, 0, 0, 1
# Base, offset and length of the protocol in the headers of IPv4 and IPv6.
_PROTOCOL_FIELDS = ([1, 9, 1], [1, 6, 1])
# match_flags, invert_flags and state_mask of iptables' conntrack match (xt_conntrack_mtinfo3).
_CONNTRACK = struct.Struct("=146xHHH")
_OF_FELIX = re.compile(felix.RULE_COMMENT.encode())
_ONLY_STATE, _STATE_ALIAS, _NEW = 1, 1 << 13, 8


def describe(rule: Rule) -> ForeignRule:
    """The rule as `catch_all` needs it."""
    parts = [(_name(*each), each[1]) for each in rule.expressions]
    names = {name for name, _ in parts}
    conditions = [each for each in parts if each[0] not in _NO_CONDITIONS]
    code, target = rule.verdict
    effect = Effect.REFUSE if names & _REJECTS else _VERDICTS.get(code)
    if effect is None and names <= {"limit", *_NO_CONDITIONS}:
        return ForeignRule(rule.handle, Effect.LOG)
    # Felix keeps two rules last that refuse nothing. Behind them, ours would move for ever.
    is_last = rule.chain == "FORWARD" and _OF_FELIX.search(rule.notes + rule.body)
    if is_last and effect in (None, Effect.ACCEPT):
        return ForeignRule(rule.handle, Effect.LOG)
    if not conditions or (target and _selects_new(conditions)):
        return ForeignRule(rule.handle, effect or Effect.HARMLESS, target)
    if effect is Effect.ACCEPT:
        return ForeignRule(rule.handle, Effect.HARMLESS)
    if effect is Effect.REFUSE:
        return ForeignRule(rule.handle, _refusal(conditions, rejects=bool(names & _REJECTS)))
    # A jump for a device chooses a zone, and forbids nothing by itself.
    is_zone = {name for name, _ in conditions} <= {"meta", "cmp", "lookup"}
    return ForeignRule(rule.handle, Effect.NAMED, target if is_zone and code == Code.GOTO else "")


def _name(name: str, parts: dict[int, bytes]) -> str:
    if name in ("match", "target"):
        return wire.read_text(parts[1])
    return "counter" if name == "objref" and number(parts.get(1, b"")) == COUNTER else name


def _refusal(conditions: list[Expression], *, rejects: bool) -> Effect:
    if _selects_new(conditions):
        return Effect.REFUSE_MOST
    match conditions:
        case [("limit", limit)] if not number(limit.get(5, b"")):
            # It refuses the first packets of any kind. With the flag `over` it would be a quota.
            return Effect.REFUSE_MOST
        case [(name, load), ("cmp", test)] if rejects and number(test[2]) == _EQUAL:
            fields = [number(load.get(index, b"")) for index in (2, 3, 4)]
            if (name, fields[0]) == ("meta", _NFPROTO):
                return Effect.REFUSE_MOST
            is_header = name == "payload" and fields in _PROTOCOL_FIELDS
            is_protocol = is_header or (name, fields[0]) == ("meta", _L4PROTO)
            if is_protocol and _value(test[3])[0] in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
                return Effect.REJECT_PROTOCOL
    return Effect.NAMED


def _selects_new(conditions: list[Expression]) -> bool:
    """Whether they only test the state of the connection, and all new connections match."""
    match conditions:
        case [("ct", load), ("bitwise", {4: mask}), ("cmp", test)] if number(load[2]) == _STATE:
            return number(test[2]) == _UNEQUAL and bool(_value(mask)[0] & _NEW)
        case [("conntrack", {3: info})] if len(info) >= _CONNTRACK.size:
            compared, inverted, states = _CONNTRACK.unpack_from(info)
            return compared & ~_STATE_ALIAS == _ONLY_STATE and bool(states & _NEW) != bool(inverted)
    return False


def _value(data: bytes) -> bytes:
    return wire.parse_attributes(data)[1]
