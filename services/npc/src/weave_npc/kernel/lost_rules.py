"""The chains for packets of connections that conntrack has forgotten (docs/adr/0029).

conntrack takes the sender of such a packet for the client. If it is the server, a forbidden
connection would open again in the other direction, and an allowed one might be dropped. So if a
policy selects either end, the packet is dropped and reported, and npc settles the connection.

| set     | writer | content                                                             |
|---------|--------|---------------------------------------------------------------------|
| answers | kernel | recent answers of other protocols than TCP, whose packets look alike |
| clients | npc    | segments that come from the client; the chains of the pods judge them |
| ended   | npc    | segments that get a reset                                           |
| denied  | kernel | the same, because the chains of a pod have dropped one of them      |
| told    | kernel | packets that were reported in the last second                       |
| rates   | kernel | a limit for each source, so that no pod uses up the reports or sets |

Three more sets time the oldest report that npc has not answered. Each answer empties them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_netlink.conntrack import (
    FIRST_CLIENT_PORT,
    KNOWN_SENDER_LABEL,
    LAST_SERVER_PORT,
    Direction,
)
from weave_netlink.nftables import Code, Messages, SetFlag, Type, decide, element
from weave_netlink.policy_table import TABLE
from weave_netlink.wire import Request
from weave_npc.core.enforcement.compiler import LOST
from weave_npc.core.enforcement.local_pods import SELECTED, SELF, TO_NODE, protected_set
from weave_npc.core.enforcement.rules import End, MidStream
from weave_npc.kernel import expressions
from weave_npc.kernel.expressions import ADDRESS, PROTOCOLS
from weave_npc.kernel.tally import ROOMY, SWEEP_S
from weave_policy.facts import Protocol

# The prefixes of the two kinds of reports. The second also names a counter.
HELD, RESET = "held", "resets"
_OUTPUT, _VERDICTS, _FLOW, _ENDS, _HOLD, _REPORT, _RESET = (
    f"{LOST}-{name}" for name in ("output", "verdicts", "flow", "ends", HELD, "report", RESET)
)
_MAY_REPORT, _OF_NODE, _ROLE, _NOTE = (
    f"{LOST}-{name}" for name in ("may-report", "of-node", "role", "note")
)
_ANSWERS, _CLIENTS, _ENDED, _DENIED, _TOLD, _RATES = (
    f"{LOST}-{name}" for name in ("answers", "clients", "ended", "denied", "told", "rates")
)
_ASKED, _FRESH, _PATIENT = (f"{LOST}-{name}" for name in ("asked", "fresh", "patient"))
# Without an answer of npc, clear ports name the client after the second of these times. Other
# segments get a reset after the third, which outlasts a restart.
_TIMERS_S = {_ASKED: 3600, _FRESH: 1, _PATIENT: 20}
# An answer must not outlive an entry that expires, nor the quarantine of an address.
_ANSWER_S, _STREAM_S = 29, 59
_VERDICT_S = 30
_REPORTS_PER_S, _REPORT_BURST = 100, 2000
_RESETS_TOLD_PER_S, _RESETS_TOLD_BURST = 100, 200
_SNAP_BYTES = 96
_PURPOSES = {
    _HOLD: "conntrack has lost this connection, and npc has not judged it again yet",
    _RESET: "conntrack has lost this connection, and network policies do not let it go on",
}

# linux/netfilter/nf_tables.h and nf_conntrack_common.h.
_TRANSPORT, _L4PROTO = 2, 16
_EQUAL, _NOT_EQUAL, _AT_MOST, _AT_LEAST = 0, 1, 3, 5
_CT_STATE, _INVALID, _NEW = 0, 1, 8
_FIN, _DNS, _ICMP = b"\x01", 53, (1, 58)
_TCP = PROTOCOLS[Protocol.TCP]
_WITH_PORTS = PROTOCOLS[Protocol.UDP], PROTOCOLS[Protocol.SCTP]
_DROP, _RETURN = decide(Code.DROP), decide(Code.RETURN)


def judging(*, is_output: bool = False) -> bytes:
    """Returns the rule for packets without a connection. Those that it returns count as new."""
    return _has_state(_NEW | _INVALID) + decide(Code.JUMP, _OUTPUT if is_output else LOST)


def noting(*, is_forwarded: bool) -> bytes:
    """The rule of a hook that remembers answers. It must also see those of cut connections."""
    if is_forwarded:
        return _is_none_of(_TCP) + expressions.is_reply() + decide(Code.JUMP, _ROLE)
    return expressions.is_established() + _is_none_of(_TCP) + decide(Code.JUMP, _OF_NODE)


def noting_reversed() -> bytes:
    """The same for forwarded flows with KNOWN_SENDER_LABEL, whose answers are no replies."""
    return _is_none_of(_TCP) + decide(Code.JUMP, _ROLE)


def denying() -> Iterator[bytes]:
    """The rules for a packet that policies drop. The hook before the pods cannot send a reset, so
    the next segment gets it."""
    for family in Family:
        listed = _key(family) + expressions.remember(f"{_DENIED}{family}")
        yield _is_mid_stream() + _within_rate(family) + listed


def chains() -> dict[str, tuple[tuple[bytes, ...], str]]:
    """The rules and the purpose of each chain."""
    verdicts = decide(Code.JUMP, _VERDICTS)
    found: dict[str, Iterable[bytes]] = {
        LOST: _lost(),
        # A program that forwards for others, such as IPVS, sends only for clients.
        _OUTPUT: (expressions.is_local() + decide(Code.GOTO, LOST), _is_mid_stream() + verdicts),
        _VERDICTS: (
            _is_listed(name, family) + decide(Code.GOTO, _RESET)
            for name in (_ENDED, _DENIED)
            for family in Family
        ),
        _FLOW: _flow(),
        _ENDS: _ends(),
        _HOLD: _hold(),
        _MAY_REPORT: _may_report(),
        _REPORT: _report(),
        _RESET: _reset(),
        _OF_NODE: (
            expressions.is_in([end, end], family, f"{SELF}{family}") + decide(Code.GOTO, _ROLE)
            for family in Family
            for end in End
        ),
        _ROLE: _role(),
        _NOTE: _note(),
    }
    return {name: (tuple(rules), _PURPOSES.get(name, "")) for name, rules in found.items()}


def sets(messages: Messages) -> Iterator[Request]:
    """Creates the sets of those chains."""
    dynamic = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    for name, life_s in _TIMERS_S.items():
        yield messages.set(name, [Type.MARK], dynamic, size=ROOMY, timeout_s=life_s)
    for family in Family:
        key = [*[ADDRESS[family]] * 2, Type.PROTOCOL, Type.PORT, Type.PORT]
        for name in (_CLIENTS, _ENDED):
            yield messages.set(f"{name}{family}", key, SetFlag.TIMEOUT, timeout_s=_VERDICT_S)
        for name, fields, size, life_s in (
            (_ANSWERS, key, 2 * ROOMY, _ANSWER_S),
            (_DENIED, key, ROOMY, _VERDICT_S),
            (_TOLD, key, ROOMY, 1),
            (_RATES, key[:1], ROOMY, _VERDICT_S),
        ):
            yield messages.set(
                f"{name}{family}", fields, dynamic, size=size, timeout_s=life_s, sweep_s=SWEEP_S
            )


def set_names() -> set[str]:
    """Their names."""
    names = _ANSWERS, _CLIENTS, _ENDED, _DENIED, _TOLD, _RATES
    return {*_TIMERS_S, *(f"{name}{family}" for name in names for family in Family)}


def answer(clients: Iterable[Direction], ended: Iterable[Direction]) -> list[Request]:
    """The transaction with npc's verdicts about reported segments. Also without any, it tells the
    kernel that npc answers."""
    messages = Messages(TABLE)
    requests = list(map(messages.flush_set, _TIMERS_S))
    for name, listed in ((_CLIENTS, list(clients)), (_ENDED, list(ended))):
        for family in Family:
            keys = (
                source + destination + struct.pack(">B3xH2xH2x", *rest)
                for source, destination, *rest in listed
                if len(source) == family.octets
            )
            requests += messages.add_elements(f"{name}{family}", map(element, keys))
    return requests


def _lost() -> Iterator[bytes]:
    yield expressions.is_confirmed() + _RETURN
    yield _is_mid_stream() + decide(Code.JUMP, _VERDICTS)
    # Only a client sends to a Service.
    yield expressions.is_translated() + _RETURN
    yield _is_mid_stream() + decide(Code.GOTO, _ENDS)
    yield _has_state(_NEW) + _is_none_of(_TCP) + decide(Code.GOTO, _FLOW)
    # conntrack begins no entry with a FIN.
    closes = expressions.payload(_TRANSPORT, 13, 1) + expressions.has_bits(_FIN)
    yield _has_state(_INVALID) + expressions.is_protocol(_TCP) + closes + decide(Code.GOTO, _ENDS)


def _flow() -> Iterator[bytes]:
    """Labels an answer that would open a flow. Without a policy it passes, and the label lets a
    later one judge the flow as it began."""
    label = expressions.set_label(KNOWN_SENDER_LABEL)
    for fits, family, key in _other_protocols():
        name = f"{_ANSWERS}{family}"
        renewed = key + expressions.refresh(name)
        yield fits + key + expressions.is_known(name) + renewed + label + decide(Code.GOTO, _ENDS)


def _ends() -> Iterator[bytes]:
    """Goes on if policies judge the traffic between both ends."""
    hold = decide(Code.GOTO, _HOLD)
    for is_node, pod in (
        (expressions.is_local(), End.DESTINATION),
        (expressions.is_to_this_node(), End.SOURCE),
    ):
        for family in Family:
            yield is_node + expressions.is_in([pod], family, protected_set(TO_NODE, family)) + hold
        yield is_node + _RETURN
    for family in Family:
        yield from (expressions.is_in([end], family, f"{SELECTED}{family}") + hold for end in End)


def _hold() -> Iterator[bytes]:
    label = expressions.set_label(KNOWN_SENDER_LABEL)
    yield from (_is_listed(_CLIENTS, family) + label + _RETURN for family in Family)
    yield decide(Code.JUMP, _MAY_REPORT)
    # It may as well belong to a connection that conntrack knows.
    yield _has_state(_INVALID) + _RETURN
    yield _is_none_of(_TCP) + _DROP
    yield _runs(_FRESH) + _DROP
    # nft would list two comparisons in a row as one range.
    ports = _has_port(2, _AT_MOST, LAST_SERVER_PORT) + _runs(_ASKED)
    ports += _has_port(0, _AT_LEAST, FIRST_CLIENT_PORT)
    yield expressions.is_protocol(_TCP) + ports + _RETURN
    yield _runs(_PATIENT) + _DROP
    yield _runs(_ASKED) + decide(Code.GOTO, _RESET)
    yield _DROP


def _may_report() -> Iterator[bytes]:
    for family in Family:
        yield _is_listed(_TOLD, family) + _RETURN
        yield _within_rate(family) + decide(Code.GOTO, _REPORT)


def _report() -> Iterator[bytes]:
    told = expressions.log(FOOTPRINT.log_group, HELD, _SNAP_BYTES)
    # The timers come first, because npc's answer must find them.
    is_first = _is_mid_stream() + expressions.zero_key() + expressions.is_unknown(_ASKED)
    key = expressions.zero_key()
    timers = b"".join(key + expressions.remember(name) for name in reversed(_TIMERS_S))
    yield is_first + timers
    yield told
    yield from (_key(family) + expressions.remember(f"{_TOLD}{family}") for family in Family)


def _reset() -> Iterator[bytes]:
    limited = expressions.limit(_RESETS_TOLD_PER_S, _RESETS_TOLD_BURST)
    yield limited + expressions.log(FOOTPRINT.log_group, RESET, _SNAP_BYTES)
    yield expressions.count(RESET) + expressions.reset()


def _role() -> Iterator[bytes]:
    """Goes on for a packet of the server."""
    note, label = decide(Code.GOTO, _NOTE), KNOWN_SENDER_LABEL
    yield expressions.is_reply() + expressions.lacks_label(label) + note
    yield expressions.is_sent_by(End.SOURCE) + expressions.has_label(label) + note


def _note() -> Iterator[bytes]:
    for fits, family, key in _other_protocols():
        renewed = expressions.refresh(f"{_ANSWERS}{family}", timeout_s=_STREAM_S)
        yield fits + expressions.is_assured() + key + renewed + _RETURN
    # Lookups would fill the set, and have one answer each.
    is_udp = expressions.is_protocol(PROTOCOLS[Protocol.UDP])
    yield is_udp + _has_port(0, _EQUAL, _DNS) + _RETURN
    for fits, family, key in _other_protocols():
        yield fits + key + expressions.refresh(f"{_ANSWERS}{family}") + _RETURN


def _other_protocols() -> Iterator[tuple[bytes, Family, bytes]]:
    """The condition, the family and the key for each kind of flow. An answer of ICMP opens none."""
    for protocol in _WITH_PORTS:
        yield from ((expressions.is_protocol(protocol), each, _key(each)) for each in Family)
    others = _is_none_of(*_WITH_PORTS, *_ICMP)
    yield from ((others, family, _key(family, has_ports=False)) for family in Family)


def _key(family: Family, *, has_ports: bool = True) -> bytes:
    at = 2 * family.octets
    key = expressions.pair_key(family) + expressions.meta(_L4PROTO, at)
    for start, offset in ((0, at + 4), (2, at + 8)):
        key += expressions.payload(_TRANSPORT, start, 2, offset)
        # nft lists a constant in a form that it cannot read again.
        key += b"" if has_ports else expressions.masked(bytes(2), offset)
    return key


def _is_listed(name: str, family: Family) -> bytes:
    return _key(family) + expressions.is_known(f"{name}{family}")


def _within_rate(family: Family) -> bytes:
    limit = expressions.limit(_REPORTS_PER_S, _REPORT_BURST)
    source = expressions.is_family(family) + expressions.address(End.SOURCE, family, 0)
    return source + expressions.refresh(f"{_RATES}{family}", expressions.of_element(limit))


def _runs(timer: str) -> bytes:
    return expressions.zero_key() + expressions.is_known(timer)


def _is_mid_stream() -> bytes:
    return expressions.condition_expressions(MidStream())


def _has_state(bits: int) -> bytes:
    return expressions.tracking(_CT_STATE) + expressions.has_bits(struct.pack("=I", bits))


def _has_port(start: int, operation: int, port: int) -> bytes:
    loaded = expressions.payload(_TRANSPORT, start, 2)
    return loaded + expressions.compare(operation, struct.pack(">H", port))


def _is_none_of(*protocols: int) -> bytes:
    others = (expressions.compare(_NOT_EQUAL, bytes([each])) for each in protocols)
    return b"".join(expressions.meta(_L4PROTO) + each for each in others)
