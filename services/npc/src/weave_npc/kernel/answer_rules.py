"""The chains that hand DNS answers to npc. They exist while a policy names a domain.

They come after source NAT, so an answer has the address that the pod asked. An answer is queued if
it comes from a trusted resolver, as the reply of a connection or from an untracked cache on this
node. In all these cases it passes unread:

- No program listens, or the queue is full.
- The lease has ended. Only a datagram of npc renews it, so DNS outlives an npc that hangs. A
  transaction for each renewal would make other programs read the ruleset again.
- The pod gets too many answers. But npc must see the SYN of each TCP connection, or it could take
  the bytes for those of an earlier one. So a SYN above the limit is dropped, and comes again later.

npc marks each packet that it has read. A second hook notes the start of the question in a datagram
without that mark, so that npc can ask for the name itself when it is back.

A queued datagram of a program on this node counts against the buffer of its socket. A full buffer
would stop a cache for all pods while npc hangs. So these datagrams have a second, short queue.

The kernel drops all queued packets when any hook goes, as with each pod. Then npc sends the answer
again from the node's address, and a rule gives it the resolver's. These datagrams and the renewals
are known by their priority, which an unprivileged socket cannot set and which no pod's link keeps.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.nftables import (
    Code,
    Messages,
    Raw,
    SetFlag,
    Type,
    big,
    decide,
    element,
    expression,
    nest,
)
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_npc.core.enforcement.rules import AddressIn, End
from weave_npc.core.enforcement.sets import AskerSet
from weave_npc.core.enforcement.table import Reading
from weave_npc.core.names.reader import BURST_S
from weave_npc.kernel import base, expressions, features
from weave_npc.kernel.base import BaseChain
from weave_npc.kernel.expressions import ADDRESS

LEASE_S = 2
# The priority of a renewal. The next ones stand for the resolvers, in their order.
RENEWAL = 0x6784_0000
# Counts the packets above the limit of their pod.
COUNTER = "too-many-answers"
_HOOK, _FROM_NPC, _RESOLVERS = "answers", "answers-of-npc", "answers-resolvers"
_REPLIES, _HOLD = "answers-replies", "answers-hold"
_LATER, _MISSED, _NOTE = "answers-later", "answers-missed", "answers-note"
CHAINS = frozenset({_HOOK, _FROM_NPC, _RESOLVERS, _REPLIES, _HOLD, _LATER, _MISSED, _NOTE})
# A packet has this mark only between the two hooks.
READ = 0x1784
# Its elements are the first bytes of questions.
UNREAD = "answers-unread"
_NOTE_RATES = "answer-note-rates"
_LEASE, _RATES, _SYN_RATES = "answers-lease", "answer-rates", "answer-syn-rates"
_METERS = _RATES, _SYN_RATES, _NOTE_RATES
SETS = frozenset({_LEASE, UNREAD, *(f"{name}{f}" for name in _METERS for f in Family)})

# Postrouting, after source NAT (100) and SELinux (225).
_PLACE, _LATER_PLACE = (4, 250), (4, 251)
# A key has up to four parts. The first begins after the headers of UDP and DNS.
_PARTS, _PART_BYTES, _QUESTION = 4, 16, 20
UNREAD_ELEMENTS, _UNREAD_S = 8192, 600
# New elements of one pod. So it cannot fill the set during a restart.
_NOTES_PER_S = 50
_DNS = struct.pack(">H", 53)
_TCP, _UDP = 6, 17
_RATE_ELEMENTS, _RATE_S = 65535, 10
_ACCEPT, _DROP = decide(Code.ACCEPT), decide(Code.DROP)
_TOO_MANY = "the pod opens too many TCP connections to its resolver"
# linux/netfilter/nf_tables.h
_NETWORK, _TRANSPORT = 1, 2
_META_PRIORITY, _META_MARK, _META_DEVICE = 2, 3, 4
_CT_STATE = 0
_EQUAL, _NOT_EQUAL = 0, 1
_UNTRACKED, _SYN, _BYPASS = 64, b"\x02", 1
_SOURCE_OFFSET = {Family.IPV4: 12, Family.IPV6: 8}


def has_own_queue() -> bool:
    """Whether nftables has the statement `queue`. Otherwise it takes the target of iptables.

    Raises OSError if it has neither.
    """
    socket = TransactionSocket()
    try:
        for is_own in (True, False):
            if not features.lacking(socket, {"queue": features.rule(_queue(0, is_own=is_own))}):
                return is_own
    finally:
        socket.close()
    raise OSError("the kernel has neither CONFIG_NFT_QUEUE nor CONFIG_NETFILTER_XT_TARGET_NFQUEUE")


def chains(reading: Reading) -> dict[str, BaseChain]:
    """All of them, by name."""
    is_dns = expressions.payload(_TRANSPORT, 0, 2) + _is(_DNS)
    is_leased = is_dns + _lease_key() + expressions.is_known(_LEASE)
    has_priority = expressions.meta(_META_PRIORITY) + expressions.compare(_NOT_EQUAL, bytes(4))
    hook = (
        is_leased + decide(Code.GOTO, _RESOLVERS),
        has_priority + decide(Code.GOTO, _FROM_NPC),
    )
    answers = replies()
    later = (
        expressions.payload(_TRANSPORT, 0, 2) + expressions.compare(_NOT_EQUAL, _DNS) + _ACCEPT,
        expressions.meta(_META_MARK) + _is(_word(READ)) + _mark(0) + _ACCEPT,
        is_empty() + _ACCEPT,
        *(expressions.is_protocol(_UDP) + is_dns + e + decide(Code.GOTO, _MISSED) for e in answers),
    )
    return {
        _HOOK: BaseChain(hook, _PLACE),
        _FROM_NPC: BaseChain(tuple(_from_npc(reading))),
        _RESOLVERS: BaseChain(tuple(_from_resolver(a, _REPLIES) for a in reading.resolvers)),
        _REPLIES: BaseChain(tuple(each + decide(Code.GOTO, _HOLD) for each in answers)),
        _LATER: BaseChain(later, _LATER_PLACE),
        _MISSED: BaseChain(tuple(_from_resolver(a, _NOTE) for a in reading.resolvers)),
        _NOTE: BaseChain(tuple(_note())),
        _HOLD: BaseChain(tuple(_hold(reading)), purpose=_TOO_MANY),
    }


def writing(messages: Messages, reading: Reading, sets: frozenset[str]) -> Iterator[Request]:
    """Creates or corrects all parts, and begins a lease. `sets` are those that the table has."""
    flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    yield messages.counter(COUNTER)
    if _LEASE not in sets:
        yield messages.set(_LEASE, [Type.MARK], flags, size=_RATE_ELEMENTS, timeout_s=LEASE_S)
        yield from messages.add_elements(_LEASE, [element(bytes(4))])
    if UNREAD not in sets:
        parts = [Raw(_QUESTION + part * _PART_BYTES, _PART_BYTES) for part in range(_PARTS)]
        yield messages.set(UNREAD, parts, flags, size=UNREAD_ELEMENTS, timeout_s=_UNREAD_S)
    for family in Family:
        for name in (f"{stem}{family}" for stem in _METERS):
            if name in sets:
                # An element keeps the limit with which it was added.
                yield messages.flush_set(name)
            else:
                key = [ADDRESS[family]]
                yield messages.set(name, key, flags, size=_RATE_ELEMENTS, timeout_s=_RATE_S)
    yield from base.writing(messages, chains(reading))


def removal(messages: Messages) -> Iterator[Request]:
    """Removes all parts."""
    yield from map(messages.flush_chain, CHAINS)
    yield from map(messages.delete_chain, CHAINS)
    yield from map(messages.delete_set, SETS)
    yield messages.delete_counter(COUNTER)


def _from_resolver(resolver: Prefix, chain: str) -> bytes:
    family = resolver.family
    source = expressions.is_family(family) + expressions.address(End.SOURCE, family, 0)
    to_asker = expressions.condition_expressions(AddressIn(End.DESTINATION, AskerSet(family)))
    return source + _is(resolver.to_bytes()) + to_asker + decide(Code.GOTO, chain)


def _note() -> Iterator[bytes]:
    """A rule fails if the packet is too short. At least 20 bytes follow the name, so the first rule
    that works has all of it, up to the size of the key. A shorter key repeats its last part."""
    keys = []
    for count in range(_PARTS, 0, -1):
        starts = (_QUESTION + min(part, count - 1) * _PART_BYTES for part in range(_PARTS))
        key = (
            expressions.payload(_TRANSPORT, start, _PART_BYTES, part * _PART_BYTES)
            for part, start in enumerate(starts)
        )
        keys.append(b"".join(key))
    yield from (each + expressions.is_known(UNREAD) + _ACCEPT for each in keys)
    yield from (each + _ACCEPT for each in _beyond(_NOTE_RATES, _NOTES_PER_S))
    yield from (each + expressions.refresh(UNREAD) + _ACCEPT for each in keys)


def replies() -> tuple[bytes, bytes]:
    """The packet is the reply of a connection, or comes from an untracked cache on this node."""
    is_untracked = expressions.tracking(_CT_STATE) + expressions.has_bits(_word(_UNTRACKED))
    return expressions.is_reply(), is_untracked + expressions.is_local()


def is_empty() -> bytes:
    """Most lookups of a pod try its search domains first, and get no record."""
    return expressions.is_protocol(_UDP) + expressions.payload(_TRANSPORT, 14, 2) + _is(bytes(2))


def _mark(value: int) -> bytes:
    return _load(_word(value)) + expression("meta", big(2, _META_MARK), big(3, 1))


def _hold(reading: Reading) -> Iterator[bytes]:
    yield is_empty() + _ACCEPT
    queue, short = (_queue(reading.queue + n, is_own=reading.has_own_queue) for n in (0, 1))
    from_node = expressions.is_protocol(_UDP) + expressions.meta(_META_DEVICE) + _is(bytes(4))
    flags = expressions.payload(_TRANSPORT, 13, 1)
    is_syn = expressions.is_protocol(_TCP) + flags + expressions.has_bits(_SYN)
    yield from (is_syn + each + _DROP for each in _over(_SYN_RATES, reading.answers_per_s))
    yield is_syn + queue
    yield from (each + _mark(READ) + _ACCEPT for each in _over(_RATES, reading.answers_per_s))
    yield from_node + short
    yield queue


def _from_npc(reading: Reading) -> Iterator[bytes]:
    def is_marked(priority: int) -> bytes:
        return expressions.meta(_META_PRIORITY) + _is(_word(priority)) + expressions.is_local()

    yield is_marked(RENEWAL) + _lease_key() + expressions.refresh(_LEASE)
    for priority, resolver in enumerate(reading.resolvers, RENEWAL + 1):
        family = resolver.family
        is_ours = is_marked(priority) + expressions.is_family(family)
        # Only IPv4 has a checksum of its header. That of UDP covers the addresses in both.
        header_sum = 10 if family is Family.IPV4 else 0
        source = _store(_NETWORK, _SOURCE_OFFSET[family], resolver.to_bytes(), header_sum)
        yield is_ours + expressions.is_protocol(_UDP) + source + _store(_TRANSPORT, 0, _DNS, 0)


def _lease_key() -> bytes:
    """Loads 0. nft lists a constant in a form that it cannot read again."""
    return expressions.meta(_META_MARK) + expressions.masked(bytes(4))


def _queue(number: int, *, is_own: bool) -> bytes:
    if is_own:
        parts = (wire.u16_big_endian(*each) for each in ((1, number), (2, 1), (3, _BYPASS)))
        return expression("queue", *parts)
    # struct xt_NFQ_info_v3
    info = struct.pack("=HHH2x", number, 1, _BYPASS)
    return expression("target", wire.text(1, "NFQUEUE"), big(2, 3), wire.attribute(3, info))


def _over(name: str, per_s: int) -> Iterator[bytes]:
    """For each family: the packet is above the limit of its pod, and is counted."""
    return (each + expressions.count(COUNTER) for each in _beyond(name, per_s))


def _beyond(name: str, per_s: int) -> Iterator[bytes]:
    limit = expressions.of_element(expressions.limit(per_s, BURST_S * per_s, is_over=True))
    for family in Family:
        pod = expressions.is_family(family) + expressions.address(End.DESTINATION, family, 0)
        yield pod + expressions.refresh(f"{name}{family}", limit)


def _store(base: int, offset: int, value: bytes, header_sum: int) -> bytes:
    """Overwrites a part of the packet, and corrects the checksum of UDP."""
    place = big(5, 1), big(2, base), big(3, offset), big(4, len(value))
    sums = big(6, bool(header_sum)), big(7, header_sum), big(8, 1)
    return _load(value) + expression("payload", *place, *sums)


def _load(value: bytes) -> bytes:
    return expression("immediate", big(1, 1), nest(2, wire.attribute(1, value)))


def _is(value: bytes) -> bytes:
    return expressions.compare(_EQUAL, value)


def _word(value: int) -> bytes:
    return struct.pack("=I", value)
