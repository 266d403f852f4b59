"""Answers a DNS query from the table, or from other name servers.

dnspython needs a fifth of a millisecond for a message. So an answer from the table is kept in its
encoded form, until the table or a client changes.
"""

from __future__ import annotations

import asyncio
import random
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Protocol

import dns.name
from dns import flags, message, opcode, rcode, rdataclass, rdatatype, reversename
from dns.exception import DNSException, FormError
from dns.message import Message

from weave_host.core.addresses import bare, family
from weave_host.core.lookup import Client, Found, Kind, Lookup
from weave_host.core.names import Table, is_within
from weave_host.names.upstream import Forwarder, Server, servers_of
from weave_runtime.tasks.background import BackgroundWork

# A datagram of this size needs no fragments.
MAX_DATAGRAM = 1232
MAX_ANSWERS = 64
# How long a query waits for the engine's word on a container that has just started.
WAIT_S = 2.0
_POLL_S = 0.05
_TTL_S = 1
_MAX_KEPT = 2048
# How long it is remembered whether a name exists outside.
_OUTSIDE_S = 30.0
_TYPES = {4: rdatatype.A, 6: rdatatype.AAAA}
# A pointer to the name of the question, type, class, TTL and length (RFC 1035, 4.1.3).
_RECORD = struct.Struct("!HHHIH")
_QUESTION = 0xC00C
_HEADER_BYTES = 12


class Clients(Protocol):
    """`version` changes whenever `find` may give another result."""

    version: int

    def find(self, address: str) -> Client | None:
        """None: this address gets no answer."""


@dataclass(frozen=True, slots=True)
class _Encoded:
    """An answer without its id. Each use begins at a random record."""

    head: bytes
    records: Sequence[bytes]
    count: int
    tail: bytes

    def to(self, query: bytes, chance: random.Random) -> bytes:
        at = int(chance.random() * len(self.records))
        some = self.records[at : at + self.count]
        rest = self.records[: self.count - len(some)]
        return b"".join((query[:2], self.head, *some, *rest, self.tail))


class Resolver:
    """Methods raise DNSException for bytes that are no query."""

    def __init__(self, table: Table, clients: Clients, is_complete: Callable[[], bool]) -> None:
        self.upstreams: list[Server] = []
        # Those of the containers.
        self.ranges: Sequence[IPv4Network | IPv6Network] = ()
        self.clients = clients
        self._table = table
        self._is_complete = is_complete
        self._forwarder = Forwarder()
        self._work = BackgroundWork()
        self._random = random.Random()
        self._state: object = None
        self._encoded: dict[tuple[str, bytes, bool], _Encoded] = {}
        # For queries that differ each time, as those with a cookie do.
        self._found: dict[tuple[str, str, int], tuple[Found, list[bytes]]] = {}
        self._outside: dict[object, tuple[bool, float]] = {}

    def answer(self, data: bytes, source: str, *, is_tcp: bool) -> bytes | Message:
        """The answer, or the query if it needs `answer_slowly`."""
        self._forget_if_changed()
        key = (source, data[2:], is_tcp)
        if encoded := self._encoded.get(key):
            return encoded.to(data, self._random)
        query = message.from_wire(data)
        if query.flags & flags.QR:
            raise FormError
        if code := _objection(query):
            return reply(query, code)
        found, records = self._find(query, source)
        if found.kind is not Kind.OURS:
            return query
        encoded = self._encoded[key] = self._encode(query, found, records, is_tcp)
        return encoded.to(data, self._random)

    async def answer_slowly(
        self, query: Message, data: bytes, source: str, *, is_tcp: bool
    ) -> bytes:
        """Takes some seconds at most."""
        found, records, client = await self._wait_for(query, source)
        name, servers = _name(query), servers_of(client.name_servers or ()) or self.upstreams
        is_ours = found.kind is Kind.OURS
        if found.kind is Kind.OURS_UNLESS_OUTSIDE:
            is_ours = not await self._exists_outside(name, servers)
        if is_ours:
            return self._encode(query, found, records, is_tcp).to(data, self._random)
        # A container that never joined has no use for our names without the domain.
        if found.kind is Kind.UNKNOWN and (client.ends or client.is_host or self._is_full(name)):
            return reply(query, rcode.SERVFAIL)
        answer = await self._forwarder.ask(servers, data, is_tcp=is_tcp)
        if answer is None:
            return reply(query, rcode.SERVFAIL)
        # A container may get this name soon. The root zone lets clients keep a denial for a day.
        if "." not in name and answer[3] & 0xF == rcode.NXDOMAIN:
            return reply(query, rcode.NXDOMAIN)
        if len(answer) > _room(query, is_tcp):
            return reply(query, rcode.NOERROR, flags.TC)
        return answer

    async def _wait_for(self, query: Message, source: str) -> tuple[Found, list[bytes], Client]:
        deadline = time.monotonic() + WAIT_S
        while True:
            self._forget_if_changed()
            found, records = self._find(query, source)
            client = self.clients.find(source) or Client()
            is_known = found.kind is not Kind.UNKNOWN and client.name_servers is not None
            if is_known or found.kind is Kind.OURS or time.monotonic() > deadline:
                return found, records, client
            await asyncio.sleep(_POLL_S)

    async def _exists_outside(self, name: str, servers: Sequence[Server]) -> bool:
        """Only the first query for a name waits. While no server answers, the last result holds."""
        key = (name, *servers)

        async def ask(former: bool) -> bool:
            queries = [message.make_query(name, kind).to_wire() for kind in _TYPES.values()]
            asked = (self._forwarder.ask(servers, each, is_tcp=False) for each in queries)
            answers = list(filter(None, await asyncio.gather(*asked)))
            # The header counts the records. A truncated answer may lack them.
            has_records = any(any(each[6:8]) or each[2] & flags.TC >> 8 for each in answers)
            exists = has_records if answers else former
            self._outside[key] = exists, time.monotonic() + _OUTSIDE_S
            return exists

        if len(self._outside) > _MAX_KEPT:
            self._outside.clear()
        if key not in self._outside:
            return await ask(former=False)
        exists, until = self._outside[key]
        if until < time.monotonic():
            self._outside[key] = exists, time.monotonic() + _OUTSIDE_S
            self._work.start(ask(exists))
        return exists

    def _forget_if_changed(self) -> None:
        state = (self._table.version, self.clients.version, self._is_complete(), self.ranges)
        if state != self._state or len(self._encoded) + len(self._found) > _MAX_KEPT:
            self._state = state
            self._encoded.clear()
            self._found.clear()

    def _find(self, query: Message, source: str) -> tuple[Found, list[bytes]]:
        name, kind = _name(query), query.question[0].rdtype
        if (key := (source, name, kind)) not in self._found:
            client = self.clients.find(source) or Client()
            lookup = Lookup(self._table, self.ranges, self._is_complete(), client)
            if kind == rdatatype.PTR and (address := _address(query)):
                found = lookup.name(address)
                values = [dns.name.from_text(each).to_digestable() for each in found.values]
            else:
                is_ours = kind in _TYPES.values() or self._is_full(name)
                found = lookup.addresses(name) if is_ours else Found(Kind.OUTSIDE)
                values = [ip_address(a).packed for a in found.values if _TYPES[family(a)] == kind]
                self._random.shuffle(values)
            records = [
                _RECORD.pack(_QUESTION, kind, 1, _TTL_S, len(each)) + each for each in values
            ]
            self._found[key] = replace(found, values=found.values[:1]), records
        return self._found[key]

    def _is_full(self, name: str) -> bool:
        return is_within(name, self._table.domain)

    def _encode(self, query: Message, found: Found, records: list[bytes], is_tcp: bool) -> _Encoded:
        exists = found.values or _name(query) == self._table.domain
        empty = reply(query, rcode.NOERROR if exists else rcode.NXDOMAIN, flags.AA)
        count = min(len(records), MAX_ANSWERS)
        if count and len(empty) + count * len(records[0]) > _room(query, is_tcp):
            empty, count = reply(query, rcode.NOERROR, flags.AA | flags.TC), 0
        # The question ends with type and class. Only the record of EDNS may follow it.
        end = _HEADER_BYTES + len(query.question[0].name.to_digestable()) + 4
        return _Encoded(empty[2:6] + count.to_bytes(2) + empty[8:end], records, count, empty[end:])


def reply(query: Message, code: rcode.Rcode, more_flags: int = 0) -> bytes:
    """An answer without records."""
    answer = message.make_response(query, recursion_available=True, our_payload=MAX_DATAGRAM, pad=0)
    answer.set_rcode(code)
    answer.flags |= more_flags
    return answer.to_wire(max_size=MAX_DATAGRAM)


def _objection(query: Message) -> rcode.Rcode:
    if query.opcode() != opcode.QUERY:
        return rcode.NOTIMP
    if len(query.question) != 1:
        return rcode.FORMERR
    asked = query.question[0]
    if asked.rdclass != rdataclass.IN or asked.rdtype in (rdatatype.AXFR, rdatatype.IXFR):
        return rcode.REFUSED
    return rcode.NOERROR


def _name(query: Message) -> str:
    return query.question[0].name.to_text(omit_final_dot=True).lower()


def _address(query: Message) -> str:
    try:
        return bare(reversename.to_address(query.question[0].name))
    except DNSException, ValueError:
        return ""


def _room(query: Message, is_tcp: bool) -> int:
    return 65535 if is_tcp else min(max(query.payload, 512), MAX_DATAGRAM)
