"""Asks the trusted resolvers from the node. Import it only when there is a question."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode

from weave_model.prefix import Family, Prefix
from weave_npc.core.names.messages import Answer, read_answer
from weave_runtime.rpc.messages import write_address

# Addresses close only after a round, so its time is limited.
_ROUND_S, _ANSWER_S = 3.0, 1.5
_AT_ONCE = 16
_TYPES = {Family.IPV4: "A", Family.IPV6: "AAAA"}


class Question(NamedTuple):
    """The addresses of a name in one family."""

    name: str
    family: Family


async def ask(
    questions: Iterable[Question], resolvers: Sequence[Prefix]
) -> dict[Question, list[Answer]]:
    """The answers with addresses. A question that no resolver has answered in time is missing."""
    found: dict[Question, list[Answer]] = {}
    wanted = dict.fromkeys(questions)

    async def work(resolver: Prefix, waiting: Iterable[Question]) -> None:
        for question in waiting:
            with suppress(OSError, EOFError, dns.exception.DNSException):
                answer = await _answer(question, resolver)
                found.setdefault(question, []).extend([answer] if answer else [])

    with suppress(TimeoutError):
        async with asyncio.timeout(_ROUND_S), asyncio.TaskGroup() as tasks:
            # A silent resolver holds up no other.
            for resolver in resolvers:
                waiting = iter(wanted)
                for _ in range(min(_AT_ONCE, len(wanted))):
                    tasks.create_task(work(resolver, waiting))
    return found


async def _answer(question: Question, resolver: Prefix) -> Answer | None:
    query = dns.message.make_query(question.name, _TYPES[question.family])
    response, _ = await dns.asyncquery.udp_with_fallback(
        query, write_address(resolver), _ANSWER_S, ignore_unexpected=True, ignore_errors=True
    )
    if response.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
        raise OSError(dns.rcode.to_text(response.rcode()))
    return read_answer(response.wire or b"")
