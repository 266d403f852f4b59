"""Judges the connections that conntrack has forgotten. `kernel/lost_rules.py` reports them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from typing import Protocol

from weave_model.prefix import Prefix
from weave_netlink.conntrack import Direction
from weave_npc.cluster.allowance import Allowance
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.roles import Party, is_client
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel import lost_rules, seal
from weave_npc.kernel.drop_log import Lost, opened_by
from weave_npc.kernel.expressions import PROTOCOLS
from weave_npc.kernel.lost_ends import LostEnds, Place
from weave_npc.table.writer import Writer
from weave_policy import facts
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Each packet of a round may need two sockets.
_ROUND = 128
# A packet beyond these limits is reported again when it is repeated.
_MOST_SOURCES, _MOST_OF_SOURCE = 1024, 2048
_REMEMBERED = 1024
_AGAIN_S = 1.0
# Between two rounds. Each transaction empties the fast path, and any sender can cause one.
_PAUSE_S = 0.3
# For the verdicts of a namespace with very many policies.
_SHARE_OF_TIME = 0.25
_TCP = PROTOCOLS[facts.Protocol.TCP]
_UNCLEAR = "its server is not known, and policies forbid the other direction"
_UNJUDGED = "npc has not judged it in time"

Local = Mapping[Prefix, facts.Pod]


class Reports(Protocol):
    """The part of `weave_npc.flows.drops.Drops` that has the kernel's log and its readers."""

    on_lost: Callable[[Lost], None]
    resets: int

    def tell_reset(self, flow: Flow, doubt: str) -> None: ...


class Settler:
    """Belongs to one event loop. The sources of packets take turns."""

    def __init__(
        self,
        enforcement: Enforcement,
        writer: Writer,
        open_ends: Callable[[], LostEnds],
        reports: Reports,
    ) -> None:
        self._enforcement = enforcement
        self._writer = writer
        self._open_ends = open_ends
        self._reports = reports
        reports.on_lost = self._hear
        self._waiting: dict[bytes, dict[Direction, None]] = {}
        self._news = asyncio.Event()
        self._allowance = Allowance(_SHARE_OF_TIME)
        # The connection of each segment that gets a reset, as its client has opened it.
        self._ended: dict[Direction, Flow] = {}
        self._counted = 0
        # The kernel's timers may run, also from before this process.
        self._owes_answer = True
        self._work = Retried("judge the connections that conntrack has forgotten")

    async def run(self) -> None:
        """Answers until it is cancelled. It also renews the seal of the table."""
        with closing(self._open_ends()) as ends, self._work:
            await self._writer.settled()
            clock, seal_at_s = asyncio.get_running_loop().time, 0.0
            while True:
                self._news.clear()
                before = self._reports.resets
                with self._work.attempt():
                    await self._settle(ends, self._next_round())
                    self._count(ends.resets())
                    if clock() >= seal_at_s:
                        await self._writer.look(lambda table: table.seal())
                        seal_at_s = clock() + seal.RENEW_S
                # The log has only some resets, so the counter is read until it rests.
                is_due = self._work.failure or self._reports.resets != before
                if self._waiting:
                    await asyncio.sleep(0)
                else:
                    await asyncio.sleep(_PAUSE_S)
                    await is_set_within(self._news, _AGAIN_S if is_due else seal.RENEW_S)

    def _hear(self, lost: Lost) -> None:
        packet = lost.packet
        self._news.set()
        if packet is None:
            self._owes_answer = True
        elif lost.is_reset:
            flow = self._ended.get(packet)
            self._reports.tell_reset(flow or opened_by(packet), _UNCLEAR if flow else _UNJUDGED)
        elif packet.source not in self._waiting and len(self._waiting) >= _MOST_SOURCES:
            self._owes_answer = True
        else:
            waiting = self._waiting.setdefault(packet.source, {})
            if len(waiting) < _MOST_OF_SOURCE:
                waiting[packet] = None

    def _next_round(self) -> list[Direction]:
        taken: list[Direction] = []
        while self._waiting and len(taken) < _ROUND:
            source = next(iter(self._waiting))
            waiting = self._waiting.pop(source)
            taken.append(waiting.popitem()[0])
            if waiting:
                self._waiting[source] = waiting
        return taken

    async def _settle(self, ends: LostEnds, packets: list[Direction]) -> None:
        segments = [each for each in packets if each.protocol == _TCP]
        local = self._enforcement.local_pods() if packets else {}
        listening = await ends.listening({p for e in segments for p in self._doubted(e, local)})
        # Nothing waits from a verdict to its entry, so the cutter finds it after each later change.
        answers = (each.back for each in packets if each.protocol != _TCP)
        entries = {e: found for e in answers if (found := self._allows(e, local)) is not None}
        clients, ended = [], []
        for segment in segments:
            opening, is_sure = _opening(segment, listening)
            is_allowed = self._allows(opening, local)
            if is_allowed and not is_sure:
                is_allowed = self._allows(opening.back, local)
            if is_allowed is None:
                # The kernel reports the next repetition.
                continue
            if not is_allowed:
                ended.append(segment)
                self._remember(segment, opened_by(opening))
            elif opening == segment:
                # The kernel creates this entry, because it may need a masquerade.
                clients.append(segment)
            elif self._may_be_answer(ends, segment, local):
                entries[opening] = True
        ends.restore(entries)
        if segments or self._owes_answer:
            self._owes_answer, requests = False, lost_rules.answer(clients, ended)
            try:
                await self._writer.look(lambda table: table.commit(requests))
            except OSError:
                self._owes_answer = True
                raise

    def _may_be_answer(self, ends: LostEnds, segment: Direction, local: Local) -> bool:
        """Whether a server's segment alone restores its connection. Otherwise the client's will.

        A pod can make such a segment up. That must not take it past its egress policies to an end
        that is no pod, and so has no npc to judge it.
        """
        flow, world = opened_by(segment), self._enforcement.world
        if flow.source not in local or world.pods_at(flow.destination):
            return True
        return ends.has_socket(segment.back) or bool(self._allows(segment, local))

    def _doubted(self, segment: Direction, local: Local) -> Iterator[Place]:
        """The ends to ask. No pod is disturbed where its answer decides nothing."""
        is_clear = is_client(Party(segment.source_port), Party(segment.destination_port))
        verdicts = {self._allows(each, local) for each in (segment, segment.back)}
        if True in verdicts and (is_clear is None or len(verdicts) > 1):
            for each in (segment, segment.back):
                if opened_by(each).destination in local:
                    yield each.destination, each.destination_port

    def _allows(self, opening: Direction, local: Local) -> bool | None:
        flow = replace(opened_by(opening), is_running=True)
        return self._allowance.allows(self._enforcement.world, flow, local)

    def _remember(self, segment: Direction, flow: Flow) -> None:
        self._ended[segment] = flow
        if len(self._ended) > _REMEMBERED:
            del self._ended[next(iter(self._ended))]

    def _count(self, counter: int) -> None:
        # A new table begins at 0.
        self._reports.resets += counter - self._counted if counter >= self._counted else counter
        self._counted = counter


def _opening(segment: Direction, listening: Mapping[Place, bool]) -> tuple[Direction, bool]:
    """The direction from client to server, and whether it is more than a guess."""
    source, destination, _, near, far = segment
    found = is_client(
        Party(near, listening.get((source, near))), Party(far, listening.get((destination, far)))
    )
    is_sender = far <= near if found is None else found
    return segment if is_sender else segment.back, found is not None
