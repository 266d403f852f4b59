"""Answers a DNS query from the table, or from the name servers of the host."""

from __future__ import annotations

import contextlib
import copy
import secrets
from collections.abc import Callable, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address
from itertools import islice
from pathlib import Path

from dns import asyncquery, flags, opcode, rcode, rdataclass, rdatatype, reversename, rrset
from dns.exception import DNSException
from dns.message import Message, make_response

from weave_host.core.addresses import NAME_SERVER, bare, family
from weave_host.core.names import MAX_NAMES, Table, is_within

# A datagram of this size needs no fragments.
MAX_DATAGRAM = 1232
MAX_ANSWERS = 64
_TTL_S = 1
_UPSTREAM_TIMEOUT_S = 2.0
# As in glibc.
_MAX_UPSTREAMS = 3
_TYPES = {4: rdatatype.A, 6: rdatatype.AAAA}


def read_upstreams(path: Path) -> list[tuple[str, int]]:
    """The name servers in a resolv.conf, except this one."""
    with contextlib.suppress(OSError):
        lines = map(str.split, path.read_text(errors="replace").splitlines())
        found = [words[1] for words in lines if len(words) > 1 and words[0] == "nameserver"]
        return [(each, 53) for each in found if each != NAME_SERVER][:_MAX_UPSTREAMS]
    return []


class Resolver:
    """`ranges` are those of the containers: their reverse queries are not forwarded."""

    def __init__(self, table: Table, is_complete: Callable[[], bool]) -> None:
        self.upstreams: list[tuple[str, int]] = []
        self.ranges: Sequence[IPv4Network | IPv6Network] = ()
        self._table = table
        self._is_complete = is_complete

    def answer(self, query: Message) -> Message | None:
        """None: the query must be forwarded."""
        if query.opcode() != opcode.QUERY:
            return reply(query, rcode.NOTIMP)
        if len(query.question) != 1:
            return reply(query, rcode.FORMERR)
        asked, domain = query.question[0], self._table.domain
        if asked.rdclass != rdataclass.IN or asked.rdtype in (rdatatype.AXFR, rdatatype.IXFR):
            return reply(query, rcode.REFUSED)
        name = asked.name.to_text(omit_final_dot=True).lower()
        # So a container needs no search domain.
        if "." not in name and asked.rdtype in _TYPES.values():
            name = f"{name}.{domain}"
        if is_within(name, domain):
            found = {entry.address for entry, _ in islice(self._table.find(name), MAX_NAMES)}
            values = [each for each in found if _TYPES[family(each)] == asked.rdtype]
            return self._own(query, values, exists=bool(found) or name == domain)
        if asked.rdtype == rdatatype.PTR:
            with contextlib.suppress(DNSException, ValueError):
                address = bare(reversename.to_address(asked.name))
                found = {f"{e.name}." for e, _ in islice(self._table.find(address), MAX_NAMES)}
                if found or any(ip_address(address) in each for each in self.ranges):
                    return self._own(query, list(found), exists=bool(found))
        return None

    async def forward(self, query: Message, *, is_tcp: bool) -> Message:
        """Asks one name server after the other, with the client's protocol."""
        own = copy.copy(query)
        own.id = secrets.randbits(16)
        ask = asyncquery.tcp if is_tcp else asyncquery.udp
        for upstream in self.upstreams:
            with contextlib.suppress(DNSException, OSError, EOFError, ValueError):
                answer = await ask(own, upstream[0], _UPSTREAM_TIMEOUT_S, upstream[1])
                if answer.rcode() not in (rcode.SERVFAIL, rcode.REFUSED):
                    answer.id = query.id
                    return answer
        return reply(query, rcode.SERVFAIL)

    def _own(self, query: Message, values: list[str], *, exists: bool) -> Message:
        if not exists and not self._is_complete():
            return reply(query, rcode.SERVFAIL)
        answer = reply(query, rcode.NOERROR if exists else rcode.NXDOMAIN)
        answer.flags |= flags.AA
        if some := secrets.SystemRandom().sample(values, min(len(values), MAX_ANSWERS)):
            asked = query.question[0]
            answer.answer.append(rrset.from_text_list(asked.name, _TTL_S, "IN", asked.rdtype, some))
        return answer


def reply(query: Message, code: rcode.Rcode) -> Message:
    """An answer without records."""
    answer = make_response(query, recursion_available=True, our_payload=MAX_DATAGRAM, pad=0)
    answer.set_rcode(code)
    return answer
