"""Enforces domain names (docs/adr/0027). Import it only when a policy names a domain."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Sequence
from contextlib import aclosing, suppress

from weave_kubernetes.api import ApiClient
from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.cluster.name_servers import NameServers
from weave_npc.cluster.objects import PolicyObject
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Reading
from weave_npc.core.names.lookups import Limit, Limits
from weave_npc.core.names.pace import quiet_for_s
from weave_npc.core.names.reader import Reader
from weave_npc.domain_names.answer_listener import AnswerListener
from weave_npc.domain_names.keeper import Keeper
from weave_npc.domain_names.times_file import TimesFile
from weave_npc.kernel import answer_rules
from weave_npc.kernel.answer_queue import AnswerQueue
from weave_npc.kernel.host_addresses import host_addresses
from weave_npc.policies.policies import Policies
from weave_npc.table.cutter import Cutter
from weave_npc.table.table_thread import TableInKernel
from weave_npc.table.writer import Writer
from weave_runtime.rpc.messages import write_address
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

REASON = "WeaveDomainNames"
# For the lookups of a release that has noted no times.
_ADOPTED_S = 300.0
# So long npc goes on asking for the name of an unread answer.
_CATCH_UP_S = 60.0
_LINK_LOCAL = Prefix.parse("169.254.0.0/16"), Prefix.parse("fe80::/10")
_REFUSED, _MISSED = "refused", "missed"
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
        self._listed = config.name_servers
        self._has_new_list = asyncio.Event()
        self.times = TimesFile(config.run_dir, self.lookups)
        grace_s = config.name_grace.total_seconds()
        self.keeper = Keeper(self.lookups, self.reader, cutter, self._reachable, grace_s)
        self.listener: AnswerListener | None = None
        self._has_listener = asyncio.Event()
        self.is_active = False
        self._has_own_queue = False
        self._failure = ""
        self._told: set[tuple[PolicyObject, str]] = set()
        self._over_rate = 0
        # How often names of unread answers were lost.
        self._missed = 0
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
        texts = [text for text, time_s in self._warnings.values() if time_s > since_s]
        for lookup, first_s in self.keeper.in_use.unanswered.items():
            if first_s < self._loop.time() - _RETRY_S:
                address = write_address(lookup.address)
                text = f"no trusted resolver tells this node whether {lookup.name} still has"
                return [*texts, f"{text} {address}, so that address cannot stay open"]
        return texts

    def trust(self, listed: Sequence[str]) -> None:
        """Takes a new value of the option name-servers. Never blocks."""
        if tuple(listed) != self._listed:
            if set(self._listed).difference(listed):
                # It is not known which resolver gave an address. Those in use are confirmed.
                self.lookups.shorten(self._loop.time() + self._config.name_grace.total_seconds())
            self._listed = tuple(listed)
            self.servers.trust(listed)
            self._has_new_list.set()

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
            self.lookups.resume(found, self.times.read(), self._loop.time(), _ADOPTED_S)
            self.keeper.in_use.resume(self._loop.time())
            self.times.save()
        await self._look()

    async def run(self) -> None:
        """Returns when no policy names a domain any more, and the kernel has no rule for it."""
        async with asyncio.TaskGroup() as tasks:
            parts = self._listen, self._follow, self._sweep, self._keep, self._catch_up
            running = [tasks.create_task(each()) for each in parts]
            while self._enforcement.world.naming or not await self._has_ended():
                self._tick()
                await asyncio.sleep(_TICK_S)
            for task in running:
                task.cancel()
            self._enforcement.put_reading(None)
            self.times.remove()
            self._has_listener.clear()
            self.listener, self.is_active = None, False

    async def _listen(self) -> None:
        await self._has_listener.wait()
        if self.listener is not None:
            await self.listener.run()

    async def _keep(self) -> None:
        # Before that, the pods and their connections are not known.
        await self._writer.settled()
        await self.keeper.run(self._take_changes)

    async def _catch_up(self) -> None:
        """Asks for the names whose answers have passed unread."""
        await self._writer.settled()
        waiting: dict[bytes, float] = {}
        with Retried("find the DNS answers that have passed unread") as work:
            while True:
                now_s = self._loop.time()
                with work.attempt():
                    if self.listener is not None and self.listener.resolvers:
                        unread = await self._writer.look(lambda table: table.take_unread())
                        self._missed += len(unread) >= answer_rules.UNREAD_ELEMENTS
                        waiting |= dict.fromkeys(unread, now_s + _CATCH_UP_S)
                if waiting:
                    left = await self.keeper.catch_up(waiting)
                    waiting = {each: waiting[each] for each in left if waiting[each] > now_s}
                    self._missed += len(left) > len(waiting)
                    self.times.save()
                    await self._write()
                await asyncio.sleep(_TICK_S if waiting else _RETRY_S)

    async def _reachable(self) -> list[Prefix]:
        """A link-local resolver is a cache on the node. Without one, the network would answer."""
        own = frozenset[Prefix]()
        with suppress(OSError):
            own = await in_thread(host_addresses)
        return [
            each
            for each in self.servers.addresses
            if each in own or not any(block.contains(each) for block in _LINK_LOCAL)
        ]

    async def _write(self) -> None:
        self._enforcement.put_lookups()
        await self._writer.settled()

    async def _has_ended(self) -> bool:
        await self._writer.settled()
        return not self._enforcement.world.naming

    def _take_changes(self) -> None:
        self.times.save(tries_again=True)
        if self.lookups.has_changes and not quiet_for_s(self._loop.time()):
            self._enforcement.put_lookups()
            self._writer.request()

    def _tick(self) -> None:
        self.reader.forget_gone_pods()
        self._take_changes()
        self._note_warnings()
        due = {(about, text) for about in self._policies.naming.values() for text in self.problems}
        for about, text in due - self._told:
            message = f"on node {self._config.kube_node}: {text}"
            self._events.tell(Notice(about, REASON, message, occasion=text))
        self._told = due

    def _note_warnings(self) -> None:
        counts = Counter[str]({str(limit): n for limit, n in self.over_limits.items()})
        counts[_REFUSED] = self.reader.refused
        counts[_MISSED] = self._missed
        for cause in counts - self._counts:
            text, now_s = self._warning(cause), self._loop.time()
            if cause not in self._warnings or self._warnings[cause][1] < now_s - _WARNED_S:
                log.warning("%s", text)
            self._warnings[cause] = text, now_s
        self._counts = counts

    def _warning(self, cause: str) -> str:
        if cause == _MISSED:
            return (
                "some DNS answers passed while npc did not read, and it could not ask for their "
                "names; these stay closed until a pod looks them up again"
            )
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
            is_new = await is_set_within(self._has_new_list, _RETRY_S)
            self._has_new_list.clear()
            if is_new or self.problems or self._loop.time() >= next_s:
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
                self.listener = AnswerListener(queue, self.reader, self._write, self.times.save)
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
