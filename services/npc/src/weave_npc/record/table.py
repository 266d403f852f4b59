"""The table `inet weave-record`, which counts the connections of this node's pods.

Its hooks follow those of the policies, and no rule drops a packet. It knows pods by the names of
their links, so it stays the same while pods come and go.

A DNS cache on the node turns conntrack off for its packets. There each datagram or SYN of a pod
counts as a connection, and the cache's datagram or SYN as its answer.

The trials of the routers (`weave_model.trials`) do not count.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_netlink.nftables import Code, Kind, Messages, decide
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_nftables.snapshot import snapshot
from weave_npc.core.enforcement.rules import End
from weave_npc.core.growth import Growth
from weave_npc.kernel import base, blocked, expressions
from weave_npc.kernel.base import BaseChain
from weave_npc.kernel.expressions import PROTOCOLS, RECORDED_LABEL
from weave_npc.kernel.tally import Counted, Tally
from weave_npc.record import answer_rules
from weave_policy.facts import Protocol

TABLE = "weave-record"
# Of the pods of this node as clients, and as servers. So no flood from outside fills the first.
_PASSED, _ANSWERED = (
    (Tally(f"{name}-out", is_tracked=True), Tally(f"{name}-in", is_tracked=True))
    for name in ("passed", "answered")
)
# linux/netfilter/nf_tables.h, nf_conntrack_common.h and linux/sctp.h
_TRANSPORT, _IN_NAME, _OUT_NAME, _CT_STATE, _CT_STATUS, _EQUAL = 2, 6, 7, 0, 2, 0
_ESTABLISHED, _NEW, _CONFIRMED = (struct.pack("=I", each) for each in (2, 8, 8))
_SYN, _ABORT = b"\x02", b"\x06"
_UNTRACKED, _DNS_PORT, _L4PROTO = struct.pack("=I", 64), struct.pack(">H", 53), 16
_ACCEPT = decide(Code.ACCEPT)


class _Replies(Tally):
    """Counts an untracked reply under the key of its request."""

    def _source(self, family: Family) -> bytes:
        return expressions.address(End.DESTINATION, family, 0)

    def _key(self, family: Family, *, has_port: bool) -> bytes:
        at = 2 * family.octets
        port = expressions.payload(_TRANSPORT, 0, 2, at + 4)
        if not has_port:
            port += expressions.masked(bytes(2), at + 4)
        server = expressions.address(End.SOURCE, family, family.octets)
        return self._source(family) + server + expressions.meta(_L4PROTO, at) + port


_TO_CACHE, _FROM_CACHE = Tally("to-cache"), _Replies("from-cache")


class Counters(NamedTuple):
    """New connections since the last reading."""

    answered: Iterable[Counted]
    passed: Iterable[Counted]
    blocked: Iterable[Counted]


class RecordTable:
    """In the network namespace where the object was created. Methods raise OSError."""

    def __init__(self) -> None:
        self._socket = TransactionSocket()
        self.port = self._socket.port
        self._messages = Messages(TABLE)
        self._wanted = list(_requests(self._messages))
        self._version = hashlib.sha256(b"".join(each.payload for each in self._wanted))

    def close(self) -> None:
        """Closes the socket. The table goes on counting."""
        self._socket.close()

    def fingerprint(self) -> str:
        """It changes with the table's handle, flags or rules, and with this code. Empty: none."""
        digest, found = self._version.copy(), snapshot(self._socket, self._messages, Kind.GET_RULE)
        digest.update(b"".join(found))
        return digest.hexdigest() if found else ""

    def replace(self) -> None:
        """Writes an empty table in place of whatever has its name."""
        self._socket.commit([self._messages.table(), self._messages.delete_table(), *self._wanted])

    def remove(self) -> None:
        """Idempotent."""
        if self.fingerprint():
            self._socket.commit([self._messages.delete_table()])

    def read(self, growths: dict[str, Growth]) -> Counters:
        """What was added since the readings in `growths`."""
        # In this order, a connection that begins meanwhile does not seem to lack its answer.
        passed, answered = (
            chain(*(tally.read(self._socket, self._messages, growths) for tally in tallies))
            for tallies in ((*_PASSED, _TO_CACHE), (*_ANSWERED, _FROM_CACHE))
        )
        return Counters(answered, passed, self.read_blocked(growths))

    def read_blocked(self, growths: dict[str, Growth]) -> list[Counted]:
        """Only the part that the table of the policies counts."""
        return [each for listed in blocked.read(self._socket, growths).values() for each in listed]


def _requests(messages: Messages) -> Iterator[Request]:
    tallies = *_PASSED, *_ANSWERED, _TO_CACHE, _FROM_CACHE
    yield messages.table()
    for tally in tallies:
        yield from tally.sets(messages)
    yield from answer_rules.sets(messages)
    skipped = [each + _ACCEPT for each in expressions.trial_packets()]
    chains = {tally.name: BaseChain((*skipped, *tally.rules())) for tally in tallies}
    yield from base.writing(messages, chains | _chains())


def _chains() -> dict[str, BaseChain]:
    def goto(name: str) -> bytes:
        return decide(Code.GOTO, name)

    def lacks(loaded: bytes, bits: bytes) -> bytes:
        return loaded + expressions.masked(bits) + expressions.compare(_EQUAL, bytes(len(bits)))

    is_tcp, is_sctp = (expressions.is_protocol(PROTOCOLS[p]) for p in (Protocol.TCP, Protocol.SCTP))
    is_pod = expressions.compare(_EQUAL, FOOTPRINT.pod_link_prefix.encode())
    from_pod, to_pod = (expressions.meta(name) + is_pod for name in (_IN_NAME, _OUT_NAME))
    state, is_unrecorded = expressions.tracking(_CT_STATE), expressions.lacks_label(RECORDED_LABEL)
    is_first = state + expressions.has_bits(_NEW)
    is_first += lacks(expressions.tracking(_CT_STATUS), _CONFIRMED)
    is_answer = state + expressions.has_bits(_ESTABLISHED) + expressions.is_sent_by(End.DESTINATION)
    hook = (
        is_tcp + lacks(expressions.payload(_TRANSPORT, 13, 1), _SYN) + _ACCEPT,
        is_unrecorded + goto("sort"),
    )
    sort = (
        is_first + from_pod + goto(_PASSED[0].name),
        is_first + to_pod + goto(_PASSED[1].name),
        is_answer + from_pod + goto("answer"),
        is_answer + to_pod + goto("answer"),
    )
    is_abort = expressions.payload(_TRANSPORT, 12, 1) + expressions.compare(_EQUAL, _ABORT)
    answer = (
        is_sctp + is_abort + _ACCEPT,
        expressions.set_label(RECORDED_LABEL),
        # An entry from before npc has no room for labels. Each of its answers would count.
        is_unrecorded + _ACCEPT,
        to_pod + goto(_ANSWERED[0].name),
        goto(_ANSWERED[1].name),
    )
    is_untracked = state + expressions.has_bits(_UNTRACKED)
    from_dns, to_dns = (
        is_untracked
        + expressions.payload(_TRANSPORT, at, 2)
        + expressions.compare(_EQUAL, _DNS_PORT)
        for at in (0, 2)
    )
    places = {
        "to-links": (
            base.BEFORE_PODS,
            from_dns + to_pod + expressions.is_local() + goto(_FROM_CACHE.name),
        ),
        "to-programs": (base.BEFORE_PROGRAMS, to_dns + from_pod + goto(_TO_CACHE.name)),
    }
    hooks = {
        name: BaseChain((*hook, of_cache), (at, priority + 1))
        for name, ((at, priority), of_cache) in places.items()
    }
    counting = {"answer": BaseChain(answer), "sort": BaseChain(sort), **hooks}
    return counting | answer_rules.chains(to_pod)
