"""The rules that close protected pods while their policies are not in the kernel (docs/adr/0029).

They are a part of npc's table. So the transaction that brings the policies back also removes them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from itertools import permutations

from weave_model.prefix import Family
from weave_netlink.nftables import Code, Messages, decide
from weave_netlink.policy_table import FALLBACK, TABLE
from weave_netlink.wire import Request
from weave_npc.core.enforcement.local_pods import FROM, TO, TO_NODE, Protected
from weave_npc.core.enforcement.rules import End, MidStream
from weave_npc.kernel import base, elements, expressions
from weave_npc.kernel.base import BaseChain
from weave_policy.policy import Direction

_KNOWN, _REPLIES, _INPUT = (f"{FALLBACK}-{name}" for name in ("known", "replies", "input"))
_DROP, _ACCEPT = decide(Code.DROP), decide(Code.ACCEPT)
_PURPOSE = "npc has not restored the network policies of this pod yet"


def requests(protected: Protected) -> list[Request]:
    """One transaction, whatever is left of the table."""
    messages, found = Messages(TABLE), [*_without_pods()]
    for side, addresses in protected.items():
        for family in Family:
            encoded = elements.encode(sorted(each for each in addresses if each.family is family))
            found += messages.add_elements(_set(side, family), encoded)
    return found


@cache
def _without_pods() -> list[Request]:
    messages = Messages(TABLE)
    found = [messages.table()]
    for side in (TO, FROM, TO_NODE):
        for family in Family:
            name = _set(side, family)
            found += messages.set(name, [expressions.ADDRESS[family]]), messages.flush_set(name)
    return [*found, *base.writing(messages, _chains())]


def _chains() -> Mapping[str, BaseChain]:
    # Connections that began in the gap have no label.
    cut, established = expressions.is_cut() + _DROP, expressions.is_established()
    forwarded = (
        expressions.is_local() + _ACCEPT,
        cut,
        established + expressions.was_judged(*Direction) + decide(Code.GOTO, _KNOWN),
        expressions.is_reply() + decide(Code.GOTO, _REPLIES),
        expressions.condition_expressions(MidStream()) + decide(Code.JUMP, _REPLIES),
        expressions.seems_an_answer() + decide(Code.JUMP, _REPLIES),
        *_drops(End.SOURCE, FROM),
        *_drops(End.DESTINATION, TO),
        *(expressions.is_to_member(family, _set(TO, family)) + _DROP for family in Family),
    )
    replies = *_drops(End.SOURCE, TO), *_drops(End.DESTINATION, FROM)
    to_node = (
        cut,
        established + expressions.was_judged(Direction.EGRESS) + _ACCEPT,
        expressions.is_reply() + _ACCEPT,
        expressions.is_neighbour_discovery() + _ACCEPT,
        *_drops(End.SOURCE, TO_NODE),
    )
    return {
        FALLBACK: BaseChain(forwarded, base.BEFORE_PODS, _PURPOSE),
        _KNOWN: BaseChain(tuple(_half_judged()), purpose=_PURPOSE),
        _REPLIES: BaseChain(replies, purpose=_PURPOSE),
        _INPUT: BaseChain(to_node, base.BEFORE_PROGRAMS, _PURPOSE),
    }


def _half_judged() -> Iterator[bytes]:
    """Drops a connection between two pods if the policies of only one of them have seen it."""
    # The ends of the packet at which the client and the server are.
    for client, server in permutations(End):
        for direction, end, side in (
            (Direction.EGRESS, client, FROM),
            (Direction.INGRESS, server, TO),
        ):
            lacks = expressions.is_sent_by(client) + expressions.is_unjudged(direction)
            yield from (lacks + drop for drop in _drops(end, side))


def _drops(end: End, side: str) -> Iterator[bytes]:
    return (expressions.is_in([end], family, _set(side, family)) + _DROP for family in Family)


def _set(side: str, family: Family) -> str:
    return f"{FALLBACK}-{side}{family}"
