"""Reports blocked connections: a line in the log, counters, and a stream for watchers.

Staged policies block nothing. Connections that they would block are reported in the same way.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter, defaultdict, deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, replace
from functools import partial

from weave_model.groups import is_group
from weave_npc.cluster.allowance import Allowance
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts import explain
from weave_npc.core.verdicts.staged_destinations import StagedDestinations
from weave_npc.core.verdicts.staging import would_block
from weave_npc.core.verdicts.verdict import Decision, Flow, Judgement, decide
from weave_npc.flows.blocked_counts import BlockedCounts
from weave_npc.kernel.blocked import BlockedReader
from weave_npc.kernel.drop_log import Drop, DropLog, Lost
from weave_policy.policy import Direction, PolicyRef
from weave_runtime.tasks.readers import keep_reading

# A watcher that does not read loses the oldest.
_WAITING = 1000
_LATEST = 100
# For the explanations of a namespace with very many policies.
_SHARE_OF_TIME = 0.05
_NO_TIME = "npc has had no time to find the policy; `weave policy explain` names it"

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Blocked:
    """A blocked connection as text. `reason` and `nearest` describe the current policies.

    With `is_staged` the connection was not blocked, but staged policies would block it.
    """

    time_s: float
    flow: Flow
    direction: str
    connection: str
    reason: str
    nearest: str
    is_staged: bool = False
    # The name that the source has looked up for the destination.
    domain: str = ""
    is_late_answer: bool = False

    def __str__(self) -> str:
        near = f"; nearest: {self.nearest}" if self.nearest else ""
        return f"{self.connection}, {self.reason}{near}"


class Drops:
    """Belongs to one event loop."""

    def __init__(
        self,
        enforcement: Enforcement,
        open_log: Callable[[], DropLog],
        open_counts: Callable[[], BlockedReader] = BlockedReader,
    ) -> None:
        self._enforcement = enforcement
        self._world = enforcement.world
        self._open_log = open_log
        self._allowance = Allowance(_SHARE_OF_TIME)
        self._watchers: set[asyncio.Queue[Blocked]] = set()
        self.latest: deque[Blocked] = deque(maxlen=_LATEST)
        self.blocked = BlockedCounts(
            self._world, open_counts, lambda: [e.flow for e in self.latest]
        )
        # What staged policies would have blocked, and the text of the latest connection for each.
        self.staged_counts: Counter[PolicyRef] = Counter()
        self.latest_staged: dict[PolicyRef, str] = {}
        self.destinations: defaultdict[PolicyRef, StagedDestinations]
        self.destinations = defaultdict(StagedDestinations)
        # Gets the reports about connections that conntrack has forgotten.
        self.on_lost: Callable[[Lost], None] = lambda _: None
        # The resets that the table has sent for them.
        self.resets = 0

    async def run(self) -> None:
        """Reads until it is cancelled. Policies are enforced even without the log."""
        try:
            source = self._open_log()
        except OSError as error:
            log.warning("blocked connections are not logged: %s", error)
            self.blocked.is_told = False
            await self.blocked.run()
            return
        loop = asyncio.get_running_loop()
        keep_reading(source.fileno(), lambda: self._read(source))
        try:
            await self.blocked.run()
        finally:
            loop.remove_reader(source.fileno())
            source.close()

    async def watch(self) -> AsyncIterator[Blocked]:
        """Connections that are blocked from now on."""
        queue: asyncio.Queue[Blocked] = asyncio.Queue(_WAITING)
        self._watchers.add(queue)
        try:
            while True:
                yield await queue.get()
        finally:
            self._watchers.discard(queue)

    def _read(self, source: DropLog) -> None:
        for drop in source.read():
            if isinstance(drop, Lost):
                self.on_lost(drop)
                continue
            if drop.direction is None:
                self._in_time(drop.flow, partial(self._ask_staged, drop.flow))
                continue
            self.blocked.has_news.set()
            blocked = replace(self.explain(drop), is_late_answer=drop.seems_an_answer)
            log.info("blocked: %s", blocked)
            self._tell(blocked)

    def tell_reset(self, flow: Flow, doubt: str) -> None:
        """Reports the reset of a forgotten connection. `doubt` is the reason if it is allowed."""
        local = self._enforcement.local_pods()
        direction = Direction.INGRESS if flow.destination in local else Direction.EGRESS

        def find() -> Blocked:
            denials = (e for e in decide(self._world, flow, local).judgements if not e.allowed)
            denial = next(denials, None)
            return self._in_words(flow, denial) if denial else self._plain(flow, direction, doubt)

        blocked = self._in_time(flow, find) or self._plain(flow, direction, _NO_TIME)
        reason = f"reset: conntrack has forgotten the connection; {blocked.reason}"
        blocked = replace(blocked, reason=reason)
        log.info("blocked: %s", blocked)
        self._tell(blocked)

    def _ask_staged(self, flow: Flow) -> None:
        found = would_block(self._world, flow, self._enforcement.local_pods())
        if found is None:
            return
        blocked = self._in_words(flow, found.judgement, is_staged=True)
        log.info("would drop: %s", blocked)
        for ref in found.policies:
            self.staged_counts[ref] += 1
            self.latest_staged[ref] = str(blocked)
            if found.judgement.direction is Direction.EGRESS:
                self.destinations[ref].add(self._world, flow, self._world.policies[ref])
        self._tell(blocked)

    def _tell(self, blocked: Blocked) -> None:
        self.latest.append(blocked)
        for queue in self._watchers:
            if queue.full():
                queue.get_nowait()
            queue.put_nowait(blocked)

    def explain(self, drop: Drop) -> Blocked:
        """Why the present policies block it."""
        found = self._in_time(drop.flow, partial(self._explain, drop))
        return found or self._plain(
            drop.flow, drop.direction, f"{drop.direction} denied; {_NO_TIME}"
        )

    def verdict(self, flow: Flow) -> Decision | None:
        """That of the present policies. None: there is no time, or it goes to a group."""
        if is_group(flow.destination):
            return None
        return self._in_time(flow, partial(decide, self._world, flow))

    def _in_time[T](self, flow: Flow, work: Callable[[], T]) -> T | None:
        """Does the work, unless the namespace of an end has no time left."""
        pods = (*self._world.pods_at(flow.source), *self._world.pods_at(flow.destination))
        namespaces = {pod.key.namespace for pod in pods}
        if not all(map(self._allowance.has, namespaces)):
            return None
        with self._allowance.spending(namespaces):
            return work()

    def _explain(self, drop: Drop) -> Blocked:
        for judgement in decide(self._world, drop.flow).judgements:
            if judgement.direction is drop.direction and not judgement.allowed:
                return self._in_words(drop.flow, judgement)
        # Something changed between the packet and its message.
        reason = f"{drop.direction} denied before a policy changed or a pod became known"
        if drop.direction is Direction.INGRESS and is_group(drop.flow.destination):
            reason = "ingress denied for a member of the group; `weave why` names it"
        return self._plain(drop.flow, drop.direction, reason)

    def _plain(self, flow: Flow, direction: Direction | None, reason: str) -> Blocked:
        connection, domain = (
            explain.flow_text(self._world, flow),
            explain.looked_up(self._world, flow),
        )
        return Blocked(time.time(), flow, str(direction), connection, reason, "", domain=domain)

    def _in_words(self, flow: Flow, judgement: Judgement, *, is_staged: bool = False) -> Blocked:
        near = explain.nearest(self._world, flow, judgement)
        return Blocked(
            time.time(),
            flow,
            judgement.direction,
            explain.flow_text(self._world, flow),
            explain.judgement_text(judgement),
            str(near) if near else "",
            is_staged,
            explain.looked_up(self._world, flow),
        )
