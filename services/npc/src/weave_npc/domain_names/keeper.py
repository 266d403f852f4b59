"""Closes the addresses of domain names in time, and opens those that pods are known to need.

Pods need an address that they go on using (`core.names.in_use`), and one whose answer has passed
while npc did not read. In both cases npc asks the trusted resolvers itself.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import aclosing
from typing import TYPE_CHECKING

from weave_model.errors import NotReady
from weave_model.prefix import Family, Prefix
from weave_npc.core.names.in_use import InUse, Use
from weave_npc.core.names.lookups import Lookups
from weave_npc.core.names.reader import Reader
from weave_npc.table.cutter import Cutter
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave_npc.core.names.messages import Answer
    from weave_npc.domain_names.own_questions import Question

_TICK_S = 1.0
# The kernel forgets a connection ten seconds after a reset.
_LONGEST_PAUSE_S = 10.0
_LOOKS_PER_GRACE = 6
# A look reads all tracked connections. This limits its share of the time.
_PAUSE_PER_LOOK = 50


class Keeper:
    """Belongs to one event loop. `resolvers` gives those that this node can ask."""

    def __init__(
        self,
        lookups: Lookups,
        reader: Reader,
        cutter: Cutter,
        resolvers: Callable[[], Awaitable[list[Prefix]]],
        grace_s: float,
    ) -> None:
        self.in_use = InUse(lookups, grace_s)
        self._lookups = lookups
        self._reader = reader
        self._cutter = cutter
        self._resolvers = resolvers
        self._period_s = min(_LONGEST_PAUSE_S, grace_s / _LOOKS_PER_GRACE)
        self._loop = asyncio.get_running_loop()

    async def run(self, on_change: Callable[[], None]) -> None:
        """Works until it is cancelled. An address closes only after a last look at its use."""
        looked_s, pause_s = -_LONGEST_PAUSE_S, 0.0
        with Retried("find the addresses of domain names that are in use") as looking:
            while True:
                now_s = self._loop.time()
                is_due = any(until_s <= now_s for _, until_s in self._lookups.times())
                if now_s - looked_s >= (pause_s if is_due else self._period_s):
                    looked_s, stale = now_s, self.in_use.stale(now_s)
                    uses = await self._uses(stale, looking)
                    pause_s = min(self._period_s, (self._loop.time() - now_s) * _PAUSE_PER_LOOK)
                    await self._confirm(stale, uses, now_s)
                    self._lookups.expire(now_s)
                    on_change()
                await asyncio.sleep(_TICK_S)

    async def catch_up(self, unread: Iterable[bytes]) -> set[bytes]:
        """Opens what the answers with these beginnings have probably had. Returns those for which
        a question is still open."""
        names = self._reader.questions(unread)
        every = dict.fromkeys(name for found in names.values() for name in found)
        told = await self._ask((name, family) for name in every for family in Family)
        for answers in told.values():
            for answer in answers:
                self._reader.learn_for_all(answer, self._loop.time())
        answered = Counter(question.name for question in told)
        missing = {name for name in every if answered[name] < len(Family)}
        return {each for each, found in names.items() if missing.intersection(found)}

    async def _uses(self, stale: Collection[Prefix], looking: Retried) -> list[Use]:
        if not stale:
            looking.give_up()
            return []
        try:
            async with aclosing(self._cutter.involving(stale)) as parts:
                uses = [
                    Use(flow.source, flow.destination, each.group.is_open, each.group.handles)
                    async for part in parts
                    for each in part
                    if (flow := each.flow).destination in stale and not each.is_cut
                ]
        except (OSError, NotReady) as error:
            looking.failed(error)
            return []
        looking.succeeded()
        return uses

    async def _confirm(self, stale: Collection[Prefix], uses: list[Use], now_s: float) -> None:
        wanted = self.in_use.wanted(stale, uses, now_s)
        told = await self._ask((each.name, each.address.family) for each in wanted)
        answers = {tuple(question): found for question, found in told.items()}
        for lookup in wanted:
            if (found := answers.get((lookup.name, lookup.address.family))) is None:
                self.in_use.miss(lookup, now_s)
                continue
            now_s = self._loop.time()
            times = (self._reader.times(each, lookup.name, now_s) for each in found)
            having = (each[lookup.address] for each in times if lookup.address in each)
            self.in_use.settle(lookup, max(having, default=None))

    async def _ask(self, wanted: Iterable[tuple[str, Family]]) -> dict[Question, list[Answer]]:
        if not (listed := list(wanted)):
            return {}
        # dnspython needs several MiB, and most nodes never ask.
        from weave_npc.domain_names.own_questions import Question, ask

        return await ask(map(Question._make, listed), await self._resolvers())
