"""Enforces domain names (docs/adr/0027). Import it only when a policy names a domain."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from contextlib import aclosing, suppress

from weave_kubernetes.api import ApiClient
from weave_model.errors import NotReady
from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.cluster.objects import PolicyObject
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Reading
from weave_npc.core.names.lookups import Limit, Limits
from weave_npc.core.names.pace import quiet_for_s
from weave_npc.core.names.reader import Reader
from weave_npc.domain_names.answer_listener import AnswerListener
from weave_npc.domain_names.name_servers import NameServers
from weave_npc.kernel import answer_rules
from weave_npc.kernel.answer_queue import AnswerQueue
from weave_npc.policies.policies import Policies
from weave_npc.table.cutter import Cutter
from weave_npc.table.table_thread import TableInKernel
from weave_npc.table.writer import Writer
from weave_runtime.cancelling import in_thread
from weave_runtime.messages import write_address
from weave_runtime.retried import Retried

REASON = "WeaveDomainNames"
# The kernel does not have the TTLs of an earlier run.
ADOPTED_S = 300.0
_REFUSED = "refused"
_TICK_S = 1.0
_SWEEP_S = 30.0
_WARNED_S = 300.0
# How often the Services of resolvers are read, and how often while something is wrong.
_LOOK_S, _RETRY_S = 30.0, 5.0

log = logging.getLogger(__name__)


class DomainNames:
    """Belongs to one event loop. Call `start` and then `run`, whenever it is not active."""

    def __init__(
        self,
        config: Config,
        api: ApiClient,
        enforcement: Enforcement,
        policies: Policies,
        writer: Writer,
        cutter: Cutter,
        events: EventWriter,
    ) -> None:
        self._config = config
        self._enforcement = enforcement
        self._policies = policies
        self._writer = writer
        self._cutter = cutter
        self._events = events
        self._loop = asyncio.get_running_loop()
        self.lookups = enforcement.world.lookups
        self.lookups.limits = Limits(
            config.names_per_pod, config.name_addresses_per_pod, config.name_addresses_per_node
        )
        self.reader = Reader(
            self.lookups,
            enforcement.world.is_inside,
            cluster_domain=config.cluster_domain,
            grace_s=config.name_grace.total_seconds(),
            answers_per_s=config.name_answers_per_second,
        )
        self.servers = NameServers(api, config.name_servers)
        self.listener: AnswerListener | None = None
        self._has_listener = asyncio.Event()
        self.is_active = False
        self._has_own_queue = False
        self._failure = ""
        self._told: set[tuple[PolicyObject, str]] = set()
        self._over_rate = 0
        # The kernel's counter of those answers. It outlives npc.
        self._counted = 0
        # For each cause, its count when it was last looked at, and its text with the time.
        self._counts: Counter[str] = Counter()
        self._warnings: dict[str, tuple[str, float]] = {}

    @property
    def problems(self) -> list[str]:
        """Why answers are not read on this node, or not all."""
        return [self._failure] if self._failure else self.servers.problems

    @property
    def over_limits(self) -> Counter[Limit]:
        """Addresses that were closed early, and answers that passed unread."""
        return self.lookups.evicted + Counter({Limit.ANSWERS: self.reader.unread + self._over_rate})

    def open_now(self) -> tuple[int, int]:
        """The numbers of open names and of their addresses."""
        found = [lookup for lookup, is_open in self.lookups.allowed() if is_open]
        return len({each.name for each in found}), len({each.address for each in found})

    def warnings(self) -> list[str]:
        """What has kept addresses closed in the last minutes."""
        self._note_warnings()
        since_s = self._loop.time() - _WARNED_S
        return [text for text, time_s in self._warnings.values() if time_s > since_s]

    async def start(self) -> None:
        """Takes over the lookups of an earlier run, and opens the queue. Call it before the writer
        takes the first policy with a name."""
        self.is_active = True
        try:
            found = await self._writer.lookups()
            self._counted = await self._writer.look(_over_rate)
        except OSError as error:
            log.warning("addresses of domain names are closed until the next lookup: %s", error)
        else:
            self.lookups.adopt(found, self._loop.time() + ADOPTED_S)
        await self._look()

    async def run(self) -> None:
        """Returns when no policy names a domain any more, and the kernel has no rule for it."""
        async with asyncio.TaskGroup() as tasks:
            parts = self._listen, self._follow, self._sweep
            running = [tasks.create_task(each()) for each in parts]
            while self._enforcement.world.naming or not await self._has_ended():
                self._tick()
                await asyncio.sleep(_TICK_S)
            for task in running:
                task.cancel()
            self._enforcement.put_reading(None)
            self._has_listener.clear()
            self.listener, self.is_active = None, False

    async def _listen(self) -> None:
        await self._has_listener.wait()
        if self.listener is not None:
            await self.listener.run()

    async def _write(self) -> None:
        self._enforcement.put_lookups()
        await self._writer.settled()

    async def _has_ended(self) -> bool:
        await self._writer.settled()
        return not self._enforcement.world.naming

    def _tick(self) -> None:
        self.lookups.expire(self._loop.time())
        self.reader.forget_gone_pods()
        if self.lookups.has_changes and not quiet_for_s(self._loop.time()):
            self._enforcement.put_lookups()
            self._writer.request()
        self._note_warnings()
        due = {(about, text) for about in self._policies.naming.values() for text in self.problems}
        for about, text in due - self._told:
            message = f"on node {self._config.kube_node}: {text}"
            self._events.tell(Notice(about, REASON, message, occasion=text))
        self._told = due

    def _note_warnings(self) -> None:
        counts = Counter[str]({str(limit): n for limit, n in self.over_limits.items()})
        counts[_REFUSED] = self.reader.refused
        for cause in counts - self._counts:
            text, now_s = self._warning(cause), self._loop.time()
            if cause not in self._warnings or self._warnings[cause][1] < now_s - _WARNED_S:
                log.warning("%s", text)
            self._warnings[cause] = text, now_s
        self._counts = counts

    def _warning(self, cause: str) -> str:
        if cause == _REFUSED and self.reader.last_refused:
            name, address = self.reader.last_refused
            return (
                f"{name} has the address {write_address(address)}, which stays closed because it "
                "is local or inside the cluster; allow it with another kind of peer"
            )
        limits, rate = self.lookups.limits, self._config.name_answers_per_second
        closed = "so the oldest were closed early; raise"
        return {
            Limit.NAMES: f"a pod looked up more than {limits.names} names, "
            f"{closed} WEAVE_NAMES_PER_POD",
            Limit.ADDRESSES: f"a pod got more than {limits.addresses} addresses, "
            f"{closed} WEAVE_NAME_ADDRESSES_PER_POD",
            Limit.NODE_ADDRESSES: f"the pods got more than {limits.node_addresses} addresses, "
            f"{closed} WEAVE_NAME_ADDRESSES_PER_NODE",
            Limit.ANSWERS: f"a pod got more than {rate} answers a second, "
            "so some opened nothing; raise WEAVE_NAME_ANSWERS_PER_SECOND",
        }[Limit(cause)]

    async def _follow(self) -> None:
        next_s = self._loop.time()
        while True:
            await asyncio.sleep(_RETRY_S)
            if self.problems or self._loop.time() >= next_s:
                next_s = self._loop.time() + _LOOK_S
                await self._look()
            with suppress(OSError):
                before, self._counted = self._counted, await self._writer.look(_over_rate)
                self._over_rate += max(0, self._counted - before)

    async def _look(self) -> None:
        before, config = self.problems, self._config
        await self.servers.look()
        if self.listener is None:
            try:
                self._has_own_queue = await in_thread(answer_rules.has_own_queue)
                queue = AnswerQueue(config.name_queue)
            except OSError as error:
                self._failure = f"domain names open no new address: {error}"
            else:
                self._failure = ""
                self.listener = AnswerListener(queue, self.reader, self._write)
                self._has_listener.set()
        if self.listener is not None:
            resolvers = self.listener.resolvers = self.servers.addresses
            rate = config.name_answers_per_second
            reading = Reading(resolvers, config.name_queue, rate, self._has_own_queue)
            self._enforcement.put_reading(reading)
            self._writer.request()
        for text in set(self.problems).difference(before):
            log.warning("%s", text)

    async def _sweep(self) -> None:
        """Forgets expired lookups that no connection needs."""
        sweeping = Retried("close expired domain names")
        while True:
            await asyncio.sleep(_SWEEP_S)
            if not (expired := self.lookups.expired()):
                sweeping.give_up()
                continue
            # Afterwards no new connection can begin.
            await self._write()
            pods = set(self.lookups.askers)
            try:
                async with aclosing(self._cutter.involving(pods)) as parts:
                    in_use = {each.flow.destination async for part in parts for each in part}
            except (OSError, NotReady) as error:
                sweeping.failed(error)
            else:
                sweeping.succeeded()
                self.lookups.sweep(expired, in_use)


def _over_rate(table: TableInKernel) -> int:
    return table.counters().get(answer_rules.COUNTER, 0)
