"""Reads the kernel's counts, attributes them to workloads, and keeps them."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import aclosing, closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from weave_kubernetes.api import ApiClient
from weave_model.prefix import Prefix
from weave_nftables.keeper import Keeper
from weave_nftables.monitor import Monitor
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.growth import LIFE_S, Growth
from weave_npc.core.record.edges import Counts, Edge
from weave_npc.core.record.parties import Ends, Parties
from weave_npc.core.record.periods import ALL, KEPT_S, Covered, Period, Span, gaps, includes
from weave_npc.kernel.connections import Alike
from weave_npc.record.answer_copies import AnswerCopies
from weave_npc.record.checkpoint import Checkpoint
from weave_npc.record.files import RecordFiles
from weave_npc.record.table import TABLE, Counters, RecordTable
from weave_npc.table.cutter import Cutter
from weave_npc.table.writer import Writer
from weave_policy.facts import Pod
from weave_runtime.tasks.cancelling import in_thread, uninterrupted
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Shorter than the quarantine of an address, so that its next pod gets none of its connections.
PERIOD_S = 5.0
# Many counters make a reading long. This limits its share of the time.
_PAUSE_PER_READING, _LONGEST_PAUSE_S = 20, 20.0
# With a restart of npc, this is within the life of a counter. So a kill loses no count.
_SAVE_S = 60.0
_DEPARTED_S = 60.0
# While recording is off, files only expire.
_REST_S = 3600.0
# New pods wait while counts are attributed. So there are breaks.
_AT_ONCE = 500
_OLD_PODS = "pods of the old network are not recorded during a migration"


class Excerpt(NamedTuple):
    """The record of a time."""

    since_s: float
    until_s: float
    gaps: list[tuple[float, float]]
    period: Period


class Recorder:
    """Belongs to one event loop."""

    def __init__(
        self,
        config: Config,
        folder: Path,
        enforcement: Enforcement,
        cutter: Cutter,
        writer: Writer,
        monitor: Monitor,
        api: ApiClient,
    ) -> None:
        self._config = config
        self._enforcement = enforcement
        self._world = enforcement.world
        self._cutter = cutter
        self._writer = writer
        self._table = RecordTable()
        # It needs no interval, because each reading compares the table first.
        self._keeper = Keeper(
            monitor, [f"inet {TABLE}"], self._restore, own_ports=lambda: (self._table.port,)
        )
        self._files = RecordFiles(folder)
        self._folder = folder
        self._turn = asyncio.Lock()
        self._has_news = asyncio.Event()
        self._reading, self._saving = Retried("record connections"), Retried("store the record")
        self._point = Checkpoint.load(config.run_dir)
        # None: no period is open.
        self._span: Span | None = None
        self._period = Period()
        self._saved_s = self._next_s = 0.0
        self._has_open_ones = False
        self._departed: dict[Prefix, tuple[Pod, float]] = {}
        self._nodes = set(self._world.nodes)
        self._wanted: tuple[str, ...] = ()
        self._name_servers: tuple[str, ...] = ()
        self._answers = AnswerCopies(config, api, self._world, self._recorded_at)
        self._world.recorded_names = self._answers.names_of
        self._world.recorded_lookups = self._answers.lookups_of

    def want(self, namespaces: tuple[str, ...], name_servers: tuple[str, ...]) -> None:
        """Takes the values of the options record and name-servers. Never blocks."""
        if (namespaces, name_servers) != (self._wanted, self._name_servers):
            self._wanted, self._name_servers = namespaces, name_servers
            self._world.on_departure = self._remember if namespaces else None
            self._has_news.set()

    async def run(self) -> None:
        """Records until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keeper.run())
            await self._record()

    async def _record(self) -> None:
        with self._reading, self._saving:
            while True:
                self._has_news.clear()
                async with self._turn:
                    await self._step()
                is_resting = not (self._wanted or self._reading.failure or self._saving.failure)
                pause_s = max(PERIOD_S, self._next_s - time.monotonic())
                await is_set_within(self._has_news, _REST_S if is_resting else pause_s)

    async def close(self, *, remove_table: bool) -> None:
        """Stores what is known. The table goes on counting, unless `remove_table` is set."""
        async with self._turn:
            self._answers.stop(forgets=remove_table)
            with closing(self._table), suppress(OSError):
                await in_thread(self._table.remove if remove_table else self._save)

    async def excerpt(self, last_s: float, namespaces: Collection[str]) -> Excerpt:
        """The last seconds, or with 0 all. Without namespaces: of all. Raises OSError."""
        async with self._turn:
            if self._wanted and time.monotonic() >= self._next_s:
                await self._step()
            is_current = self._wanted and not self._reading.failure
            until_s = self._point.read_s if is_current else time.time()
            since_s = until_s - min(last_s or KEPT_S, KEPT_S)
            closed = [e for e in self._files.spans() if e != self._span and e.start_s <= until_s]
            found, since_s = await in_thread(
                partial(self._files.total, closed, namespaces, since_s)
            )
            await in_thread(lambda: found.add(self._period, namespaces))
            since_s = min(since_s, self._span.start_s) if self._span else since_s
        return Excerpt(since_s, until_s, gaps(found.covered, namespaces, since_s, until_s), found)

    async def _step(self) -> None:
        if self._wanted:
            await self._answers.follow(self._name_servers, self._enforcement.local_pods())
        start_s = time.monotonic()
        with self._saving.attempt():
            await self._turn_over()
        with self._reading.attempt():
            await (self._read() if self._wanted else self._stop())
        now_s = time.monotonic()
        self._next_s = now_s + min((now_s - start_s) * _PAUSE_PER_READING, _LONGEST_PAUSE_S)
        self._departed = {a: e for a, e in self._departed.items() if start_s - e[1] < _DEPARTED_S}

    async def _turn_over(self) -> None:
        """A period stays open until its file is written."""
        span = Span.around(time.time()) if self._wanted else None
        if span != self._span or time.monotonic() - self._saved_s >= _SAVE_S:
            await in_thread(self._save)
            self._saved_s = time.monotonic()
        if span != self._span or span is None:
            loaded = await in_thread(lambda: self._files.load(span) if span else Period())
            if self._span is None:
                # Nothing has counted yet, unless that file could not be read at first.
                loaded.add(self._period)
            self._span, self._period, self._has_open_ones = span, loaded, False
            await in_thread(lambda: self._files.age(time.time()))

    def _save(self) -> None:
        if self._span is not None:
            self._files.save(self._span, self._period)
            self._point.save(self._config.run_dir)

    async def _stop(self) -> None:
        self._answers.stop(forgets=True)
        await in_thread(self._table.remove)
        self._point = Checkpoint()
        with suppress(OSError):
            self._folder.rmdir()

    async def _read(self) -> None:
        local = self._enforcement.local_pods().items()
        gone = self._answers.gone({a for a, p in local if includes(self._wanted, p.key.namespace)})
        # A stop between the reading and its sums would store a checkpoint without them.
        await uninterrupted(self._read_counters())
        self._answers.forget(gone)
        self._note_losses()
        if not self._has_open_ones:
            await self._add_open_ones()
            self._has_open_ones = True

    async def _restore(self, changed_at: float | None) -> list[str]:
        if changed_at is None:
            return []
        before = self._point
        # The policies come first: the kernel takes one transaction at a time.
        await self._writer.settled()
        async with self._turn:
            if self._wanted:
                await uninterrupted(self._ensure_table())
                # A reading may have written it meanwhile.
                return [] if self._point is before else ["the whole table"]
            if not await in_thread(self._table.fingerprint):
                return []
            await in_thread(self._table.remove)
            return ["a table although recording is off"]

    async def _ensure_table(self) -> None:
        known = self._point.fingerprint
        if not known or known != await in_thread(self._table.fingerprint):
            self._point = await in_thread(partial(self._begin, self._wanted))
            self._has_open_ones = False

    async def _read_counters(self) -> None:
        wanted = self._wanted
        await self._ensure_table()
        table, point = self._table, self._point
        growths = {name: Growth(each.known) for name, each in point.growths.items()}
        found = await in_thread(lambda: table.read(growths))
        now_s = time.time()
        if point.read_s < now_s:
            self._period.cover(Covered(max(point.read_s, now_s - LIFE_S), now_s, wanted))
        self._has_open_ones &= point.namespaces == wanted
        point.read_s, point.namespaces, point.growths = now_s, wanted, growths
        await self._answers.catch_up()
        await self._add_counted(found)

    def _begin(self, wanted: tuple[str, ...]) -> Checkpoint:
        # The folder tells the next process that there may be a table.
        with suppress(OSError):
            self._folder.mkdir(parents=True, exist_ok=True)
        self._table.replace()
        point = Checkpoint(self._table.fingerprint(), time.time(), wanted)
        # The policies have counted blocked connections before.
        self._table.read_blocked(point.growths)
        self._saved_s = 0.0
        return point

    async def _add_counted(self, found: Counters) -> None:
        parties, offset_s = self._parties(), time.time() - time.monotonic()
        # Answers first, because they decide which limit an edge counts for.
        for field, listed in zip(found._fields, found, strict=True):
            for number, each in enumerate(listed, 1):
                for edge, share in parties.edges(Ends(*each[:5]), each.packets):
                    self._add(edge, Counts(int(each.last_s + offset_s), **{field: share}))
                if number % _AT_ONCE == 0:
                    await asyncio.sleep(0)

    async def _add_open_ones(self) -> None:
        """A connection may be older than the recording, or than eight days."""
        found: Counter[Edge] = Counter()
        async with aclosing(self._cutter.involving(self._enforcement.local)) as parts:
            async for part in parts:
                parties = self._parties()
                for ends, count in _working(part):
                    # An entry of conntrack can outlive the pod at its other end by days.
                    if not any(map(parties.is_vacant, filter(None, ends[:2]))):
                        found.update(dict(parties.edges(ends, count, is_open=True)))
        for edge, count in found.items():
            self._add(edge, Counts(int(time.time()), open=count))

    def _add(self, edge: Edge, counts: Counts) -> None:
        # Any pod could take the label of `check`, so it counts only in the agents' namespace.
        is_test = edge.is_test or edge.is_check_in(self._config.live_settings.partition("/")[0])
        if not is_test and (ALL in self._wanted or edge.may_concern(self._wanted)):
            self._period.ledger.add(edge, counts)

    def _note_losses(self) -> None:
        before, self._nodes = self._nodes, set(self._world.nodes)
        for node in before - self._nodes:
            self._period.note(f"the node {node} was deleted, and its part of the record with it")
        if self._config.migration_from:
            self._period.note(_OLD_PODS)

    def _parties(self) -> Parties:
        departed = {address: pod for address, (pod, _) in self._departed.items()}
        local = self._enforcement.local_pods()
        return Parties(self._world, self._config.kube_node, local, departed)

    def _recorded_at(self, address: Prefix) -> Pod | None:
        """A copy of an answer may be read after its pod has ended."""
        departed, _ = self._departed.get(address, (None, 0))
        pod = next(iter(self._world.pods_at(address)), departed)
        return pod if pod and includes(self._wanted, pod.key.namespace) else None

    def _remember(self, pod: Pod) -> None:
        self._departed |= dict.fromkeys(pod.addresses, (pod, time.monotonic()))


def _working(connections: Iterable[Alike]) -> Iterable[tuple[Ends, int]]:
    for each in connections:
        if each.group.is_open and each.group.is_answered and not (each.is_cut or each.is_trial):
            # If conntrack has missed the handshake, the server has probably the lower port.
            flow = min(each.flow, each.reverse or each.flow, key=lambda flow: flow.port)
            asked = each.service.address if each.service and flow is each.flow else None
            yield Ends(flow.source, flow.destination, flow.protocol, flow.port, asked), each.count
