"""The true numbers of blocked connections. The kernel's log has only some of them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager

from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.namespace_pairs import OTHERS, NamespacePairs
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.blocked import BlockedReader
from weave_npc.kernel.drop_log import Drop
from weave_npc.kernel.tally import Counted
from weave_policy.facts import Protocol
from weave_policy.policy import Direction
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

_PERIOD_S, _SHORTEST_PAUSE_S = 5.0, 0.2
# A port scan makes a reading long. This limits its share of the time.
_PAUSE_PER_READING = 30
# For a watcher that does not read.
_WAITING = 1000

# None stands for connections whose ends are not known.
Watched = Counter[Drop | None]


class BlockedCounts:
    """Belongs to one event loop. Reads nothing while no connection is blocked.

    `listed` gives the flows for which `totals` is kept.
    """

    def __init__(
        self,
        world: World,
        open_reader: Callable[[], BlockedReader],
        listed: Callable[[], Collection[Flow]],
    ) -> None:
        self._open_reader = open_reader
        self._listed = listed
        self._reader: BlockedReader | None = None
        self._turn = asyncio.Lock()
        self._next_s = 0.0
        self._watchers: dict[object, Watched] = {}
        self._work = Retried("count the blocked connections")
        self.is_counting, self.has_news = asyncio.Event(), asyncio.Event()
        # Without the kernel's log, nothing sets `has_news`.
        self.is_told = True
        self.counts: Counter[tuple[str, Protocol | None]] = Counter()
        self.between = NamespacePairs(world)
        self.totals: Counter[Flow] = Counter()

    async def run(self) -> None:
        """Reads until it is cancelled."""
        with closing(self._open_reader()) as reader, self._work:
            with self._work.attempt():
                # The former process has counted these.
                await reader.read()
            self._reader = reader
            self.is_counting.set()
            try:
                while True:
                    is_idle = reader.is_idle and self.is_told and not self._work.failure
                    await is_set_within(self.has_news, None if is_idle else _PERIOD_S)
                    await asyncio.sleep(self._next_s - asyncio.get_running_loop().time())
                    self.has_news.clear()
                    await self.refresh()
            finally:
                self._reader = None

    async def refresh(self) -> None:
        """Reads now, unless the last reading is too recent."""
        clock = asyncio.get_running_loop().time
        async with self._turn:
            if self._reader is None or (start_s := clock() + 1e-3) < self._next_s:
                return
            with self._work.attempt():
                self._take(await self._reader.read())
            pause_s = min((clock() - start_s) * _PAUSE_PER_READING, _PAUSE_PER_READING)
            self._next_s = clock() + max(_SHORTEST_PAUSE_S, pause_s)

    @contextmanager
    def watching(self) -> Iterator[Watched]:
        """Gets the connections that are blocked from now on. The caller empties it."""
        key = object()
        try:
            yield self._watchers.setdefault(key, Counter())
        finally:
            del self._watchers[key]

    def _take(self, found: dict[Direction, list[Counted]]) -> None:
        kept = set(self._listed())
        for direction, listed in found.items():
            for source, destination, protocol, port, _, count, _ in listed:
                self.counts[direction, protocol] += count
                drop = None
                if destination is None:
                    self.between.counts[OTHERS] += count
                else:
                    drop = Drop(direction, Flow(source, destination, protocol, port))
                    self.between.add(drop.flow, count)
                    self.totals[drop.flow] += count
                    kept.add(drop.flow)
                for watched in self._watchers.values():
                    watched[drop if len(watched) < _WAITING or drop in watched else None] += count
        self.totals = Counter({flow: self.totals[flow] for flow in kept & self.totals.keys()})
