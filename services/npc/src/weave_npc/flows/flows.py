"""Lists and follows the connections of this node's pods.

A follower costs little, whatever the pods do: the kernel's reports are read together, once a
second, and only some of them are described.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from itertools import chain

from weave_model.errors import Absent, Exhausted, Invalid
from weave_model.prefix import Prefix
from weave_npc.cluster.service_names import ServiceNames
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.observation import Amount, Observed, Observer, Place, Seen, State
from weave_npc.flows.blocked_counts import Watched
from weave_npc.flows.drops import Blocked, Drops
from weave_npc.kernel.connections import Alike, NewConnections
from weave_policy.facts import Pod, PodKey

GATHER_S = 1.0
_LISTED = 1000
# In each period. No person reads more.
_FOLLOWED = 100
_FOLLOWERS = 4
# New pods wait while connections are described. So there are breaks.
_AT_ONCE = 100


@dataclass(frozen=True, slots=True)
class Found:
    """Connections. `left_out` are at least so many more."""

    flows: list[Observed]
    left_out: int


@dataclass(frozen=True, slots=True)
class Question:
    """The wanted connections: with one pod ("namespace/pod") or a namespace at either end, or all;
    only blocked ones or all."""

    pod: str = ""
    only_blocked: bool = False
    namespace: str = ""

    def names(self, pod: PodKey) -> bool:
        """Whether the connections of a pod are wanted."""
        return self.namespace in ("", pod.namespace) and (not self.pod or self.pod == str(pod))


class Flows:
    """Belongs to one event loop. Reads nothing while no caller asks.

    `tracked` gives the connections of some addresses, part by part. Each call has its own names of
    Services.
    """

    def __init__(
        self,
        enforcement: Enforcement,
        drops: Drops,
        tracked: Callable[[Collection[Prefix]], AsyncIterator[list[Alike]]],
        open_names: Callable[[], ServiceNames],
        open_new: Callable[[], NewConnections] = NewConnections,
    ) -> None:
        self._enforcement = enforcement
        self._drops = drops
        self._tracked = tracked
        self._open_names = open_names
        self._open_new = open_new
        self._followers = 0

    async def present(self, question: Question) -> Found:
        """Open connections, and the latest blocked ones. Raises Absent and Invalid for a pod."""
        self._require_pod(question)
        await self._drops.blocked.refresh()
        local = self._enforcement.local_pods()
        addresses = self._addresses(question, local)
        counts, volumes = Counter[Seen](), Counter[Seen]()
        if not question.only_blocked:
            async for part in self._tracked(addresses):
                open_ones = [each for each in part if each.group.is_open]
                counts.update(_counted(open_ones, local))
                for each in open_ones:
                    volumes[_seen(each)] += each.volume
        most, names = counts.most_common(_LISTED), self._open_names()
        await names.learn(seen.service for seen, _ in most if seen.service)
        observer = Observer(self._enforcement.world, local, names.name)
        flows = []
        for number, (seen, count) in enumerate(most, 1):
            flows.append(observer.accepted(seen, State.OPEN, Amount(count, volumes[seen])))
            if number % _AT_ONCE == 0:
                await asyncio.sleep(0)
        left_out = counts.total() - sum(each.amount.connections for each in flows)
        drops = await self._with_services(list(self._latest_drops(observer, question)), names)
        return Found([*flows, *drops], left_out)

    async def follow(self, question: Question) -> AsyncIterator[Found]:
        """New and blocked connections from now on. Raises the same errors, and Exhausted for too
        many followers."""
        self._require_pod(question)
        if self._followers == _FOLLOWERS:
            raise Exhausted(f"{_FOLLOWERS} callers already follow connections; close one of them")
        self._followers += 1
        with ExitStack() as stack:
            stack.callback(self._leave)
            dropped = stack.enter_context(self._drops.blocked.watching())
            new = None if question.only_blocked else stack.enter_context(closing(self._open_new()))
            names = self._open_names()
            while True:
                await asyncio.sleep(GATHER_S)
                await self._drops.blocked.refresh()
                local = self._enforcement.local_pods()
                addresses = self._addresses(question, local)
                connections, left_out = new.involving(addresses, _FOLLOWED) if new else ([], 0)
                counts, now = _counted(connections, local), time.time()
                await names.learn(seen.service for seen in counts if seen.service)
                observer = Observer(self._enforcement.world, local, names.name)
                flows = [
                    observer.accepted(seen, State.NEW, Amount(count), now)
                    for seen, count in counts.items()
                ]
                blocked = self._new_drops(observer, dropped, question, addresses)
                flows += await self._with_services(blocked.flows, names)
                left_out += blocked.left_out
                if flows or left_out:
                    yield Found(flows, left_out)

    async def _with_services(self, drops: list[Observed], names: ServiceNames) -> list[Observed]:
        """A blocked packet still has a cluster IP if kube-proxy has found no pod for it."""
        ends = (each.destination for each in drops)
        is_inside = self._enforcement.world.is_inside
        await names.learn([Place(e.address, e.port) for e in ends if not is_inside(e.address)])
        return [
            replace(each, service=each.destination._replace(name=name, domain="", kind=""))
            if (name := names.owner(each.destination.address))
            else each
            for each in drops
        ]

    def _leave(self) -> None:
        self._followers -= 1

    def _addresses(self, question: Question, local: Mapping[Prefix, Pod]) -> Collection[Prefix]:
        """Those of the wanted pods, also on other nodes."""
        if not (question.pod or question.namespace):
            return local.keys()
        pods = chain(local.values(), self._enforcement.world.pods.values())
        return {address for pod in pods if question.names(pod.key) for address in pod.addresses}

    def _require_pod(self, question: Question) -> None:
        if question.pod and "/" not in question.pod:
            raise Invalid(f"{question.pod!r} does not name a pod: use namespace/name")
        if question.pod and question.pod not in map(str, self._enforcement.world.pods):
            raise Absent(f"there is no pod {question.pod} with its own network")

    def _new_drops(
        self, observer: Observer, watched: Watched, question: Question, wanted: Collection[Prefix]
    ) -> Found:
        """Empties `watched`."""
        is_all = not (question.pod or question.namespace)
        counts = [
            (drop, count)
            for drop, count in watched.most_common()
            if drop and (is_all or drop.flow.source in wanted or drop.flow.destination in wanted)
        ]
        left_out = watched[None] + sum(count for _, count in counts[_FOLLOWED:])
        watched.clear()
        told = ((self._drops.explain(drop), count) for drop, count in counts[:_FOLLOWED])
        return Found([self._blocked(observer, *each) for each in told], left_out)

    def _latest_drops(self, observer: Observer, question: Question) -> Iterator[Observed]:
        latest = {each.flow: each for each in self._drops.latest if not each.is_staged}
        for each in sorted(latest.values(), key=lambda each: each.time_s):
            flow = self._blocked(observer, each, self._drops.blocked.totals[each.flow] or 1)
            ends = (end.name.partition("/")[::2] for end in (flow.source, flow.destination))
            if any(question.names(PodKey(*end)) for end in ends):
                yield flow

    def _blocked(self, observer: Observer, drop: Blocked, count: int) -> Observed:
        now = self._drops.verdict(drop.flow)
        found = observer.blocked(drop.flow, drop.reason, drop.time_s, drop.domain, now)
        # Only the kernel's log has the source port.
        is_late = any(e.is_late_answer and e.flow == drop.flow for e in self._drops.latest)
        return replace(found, amount=Amount(count), is_late_answer=is_late)


def _counted(connections: Iterable[Alike], local: Mapping[Prefix, Pod]) -> Counter[Seen]:
    """Without those that only pass through this node, and without trials."""
    counts: Counter[Seen] = Counter()
    for each in connections:
        if not each.is_trial and (each.flow.source in local or each.flow.destination in local):
            counts[_seen(each)] += each.count
    return counts


def _seen(connections: Alike) -> Seen:
    return Seen(
        connections.flow, connections.service, connections.is_cut, connections.is_unanswered
    )
