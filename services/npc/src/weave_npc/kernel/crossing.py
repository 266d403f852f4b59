"""Rules that keep two isolated pods from talking by both sending (docs/adr/0034).

Each of the two nodes tracks the flow as opened by its own pod, and takes what arrives for answers.
So a node tags what such a pod sends until the connection is *settled*: a true answer has come, or
the policies have admitted the other end. An apparent answer with the tag is *crossed*, and so is a
bare SYN. The ingress policies of its destination judge it like a first packet.

The packets of a settled connection pass the first test, and meet none of these rules.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping

from weave_model import openings
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_netlink.nftables import Code, big, decide, expression
from weave_netlink.wire import attribute
from weave_npc.core.enforcement.local_pods import SELECTED
from weave_npc.core.enforcement.rules import End
from weave_npc.kernel import expressions
from weave_npc.kernel.expressions import compare, has_bits, label_bits, masked, meta, payload
from weave_policy.facts import Protocol

_JUDGE, _CROSSED = "crossing", "crossed"
_NOTE, _ANSWERED, _TURN, _TO_TUNNEL = "unsettled", "answered", "turned", "opening"
_ACCEPT, _RETURN = decide(Code.ACCEPT), decide(Code.RETURN)
# linux/netfilter/nf_tables.h
_LINK, _TRANSPORT = 0, 2
_MARK, _OIFNAME = 3, 7
_CT_STATE, _CT_STATUS, _CT_LABELS = 0, 2, 13
_EQUAL, _NOT_EQUAL = 0, 1
_ESTABLISHED, _CONFIRMED = 2, 8
_SYN, _RST, _ACK = 0x02, 0x04, 0x10
_NAME_BYTES = 16


def settled(*unless: int) -> bytes:
    """The rule that accepts nearly all packets: those of a settled connection that is not cut.

    It comes before `judging` and `noting`. `unless` are further labels that later rules must see.
    """
    tested = masked(label_bits(openings.SETTLED_LABEL, expressions.CUT_LABEL, *unless))
    is_settled = compare(_EQUAL, label_bits(openings.SETTLED_LABEL))
    return expressions.tracking(_CT_LABELS) + tested + is_settled + _ACCEPT


def judging() -> bytes:
    """The rule for the forward hook, before established packets pass."""
    return expressions.is_reply() + decide(Code.JUMP, _JUDGE)


def noting() -> bytes:
    """The same for the postrouting hook. A crossed packet comes there only if it is allowed."""
    return decide(Code.JUMP, _NOTE)


def chains(ingress: tuple[bytes, ...]) -> Mapping[str, tuple[bytes, ...]]:
    """The rules of the chains that `judging` and `noting` lead to, by name.

    `ingress` are the rules that judge a first packet to a pod.
    """
    settle = expressions.set_label(openings.SETTLED_LABEL)
    return {
        _JUDGE: tuple(each + decide(Code.GOTO, _CROSSED) for each in _crossed()),
        _CROSSED: ingress,
        _NOTE: (
            expressions.is_reply() + decide(Code.GOTO, _ANSWERED),
            # The answers to this node do not pass these hooks, and no policy isolates it.
            _is_flow() + expressions.is_local() + settle + _RETURN,
            *(_leaves_by(each) + decide(Code.GOTO, _TO_TUNNEL) for each in FOOTPRINT.vxlan_devices),
        ),
        _ANSWERED: (
            # An ICMP error or a reset may come from a node that has refused the connection.
            _has_flags(_RST, _RST) + _RETURN,
            *(_is_flow() + each + decide(Code.GOTO, _TURN) for each in _crossed()),
            _is_flow() + settle,
        ),
        _TURN: (expressions.set_label(openings.TURNED_LABEL), settle),
        _TO_TUNNEL: tuple(each + _set_mark() + _RETURN for each in _opening()),
    }


def _crossed() -> Iterator[bytes]:
    yield _is_tagged()
    yield _has_flags(_SYN | _ACK, _SYN)


def _opening() -> Iterator[bytes]:
    """The packets that get the tag, unless they are answers."""
    # These include invalid packets, such as an echo reply without a request.
    yield from (expressions.is_in([End.SOURCE], each, f"{SELECTED}{each}") for each in Family)
    # A relay hands the tag on.
    yield _is_tagged()
    # Any other sender admits everything, so its later packets may pass for answers. They are such
    # if conntrack has forgotten the connection. The probes of this node stay as they are.
    is_first = masked(_native(_CONFIRMED)) + compare(_EQUAL, _native(0))
    yield expressions.tracking(_CT_STATUS) + is_first + _is_foreign()


def _is_tagged() -> bytes:
    return payload(_LINK, 6, len(openings.TAG)) + compare(_EQUAL, openings.TAG)


def _is_flow() -> bytes:
    """The packet belongs to a connection with packets in both directions, and is no ICMP error."""
    return expressions.tracking(_CT_STATE) + has_bits(_native(_ESTABLISHED))


def _is_foreign() -> bytes:
    source, kind, local = 1, 3, 2
    found = expression("fib", big(1, 1), big(2, kind), big(3, source))
    return found + compare(_NOT_EQUAL, _native(local))


def _has_flags(mask: int, flags: int) -> bytes:
    loaded = expressions.is_protocol(expressions.PROTOCOLS[Protocol.TCP])
    loaded += payload(_TRANSPORT, 13, 1) + masked(bytes([mask]))
    return loaded + compare(_EQUAL, bytes([flags]))


def _leaves_by(device: str) -> bytes:
    return meta(_OIFNAME) + compare(_EQUAL, device.encode().ljust(_NAME_BYTES, b"\0"))


def _set_mark() -> bytes:
    kept, bit = _native(0xFFFFFFFF ^ openings.MARK), _native(openings.MARK)
    values = attribute(4, attribute(1, kept)), attribute(5, attribute(1, bit))
    changed = expression("bitwise", big(1, 1), big(2, 1), big(3, 4), big(6, 0), *values)
    return meta(_MARK) + changed + expression("meta", big(2, _MARK), big(3, 1))


def _native(number: int) -> bytes:
    return struct.pack("=I", number)
