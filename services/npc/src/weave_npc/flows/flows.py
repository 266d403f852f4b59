"""Lists and follows the connections of this node's pods.

A follower costs little, whatever the pods do: the kernel's reports are read together, once a
second, and only some of them are described.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass

from weave_model.errors import Absent, Exhausted, Invalid
from weave_model.prefix import Prefix
from weave_npc.cluster.service_names import ServiceNames
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod
from weave_npc.core.verdicts.observation import Amount, Observed, Observer, Seen, State
from weave_npc.flows.drops import Blocked, Drops
from weave_npc.kernel.connections import Alike, NewConnections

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
    """The wanted connections: of one pod ("namespace/pod") or of all; only blocked ones or all."""

    pod: str = ""
    only_blocked: bool = False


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
        local = self._enforcement.local_pods()
        addresses = self._addresses(question, local)
        counts, volumes = Counter[Seen](), Counter[Seen]()
        if not question.only_blocked:
            async for part in self._tracked(addresses):
                open_ones = [each for each in part if each.group.is_open]
                counts.update(_counted(open_ones))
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
        return Found(flows + _blocked(observer, self._drops.latest, question), left_out)

    async def follow(self, question: Question) -> AsyncIterator[Found]:
        """New and blocked connections from now on. Raises the same errors, and Exhausted for too
        many followers."""
        self._addresses(question, self._enforcement.local_pods())
        if self._followers == _FOLLOWERS:
            raise Exhausted(f"{_FOLLOWERS} callers already follow connections; close one of them")
        self._followers += 1
        with ExitStack() as stack:
            stack.callback(self._leave)
            dropped = stack.enter_context(self._drops.waiting())
            new = None if question.only_blocked else stack.enter_context(closing(self._open_new()))
            names = self._open_names()
            while True:
                await asyncio.sleep(GATHER_S)
                addresses = _of_pod(question, self._enforcement.local_pods())
                connections, left_out = new.involving(addresses, _FOLLOWED) if new else ([], 0)
                counts, now = _counted(connections), time.time()
                await names.learn(seen.service for seen in counts if seen.service)
                local = self._enforcement.local_pods()
                observer = Observer(self._enforcement.world, local, names.name)
                flows = [
                    observer.accepted(seen, State.NEW, Amount(count), now)
                    for seen, count in counts.items()
                ]
                waiting = [dropped.get_nowait() for _ in range(dropped.qsize())]
                flows += _blocked(observer, waiting, question)
                if flows or left_out:
                    yield Found(flows, left_out)

    def _leave(self) -> None:
        self._followers -= 1

    def _addresses(self, question: Question, local: Mapping[Prefix, Pod]) -> Collection[Prefix]:
        addresses = _of_pod(question, local)
        if question.pod and not addresses:
            if "/" not in question.pod:
                raise Invalid(f"{question.pod!r} does not name a pod: use namespace/name")
            pods = self._enforcement.world.pods.items()
            elsewhere = (pod.node for key, pod in pods if str(key) == question.pod and pod.node)
            node = next(elsewhere, "")
            where = f"; it is on node {node}" if node else ""
            raise Absent(f"no pod {question.pod} with its own network runs on this node{where}")
        return addresses


def _of_pod(question: Question, local: Mapping[Prefix, Pod]) -> Collection[Prefix]:
    if not question.pod:
        return local.keys()
    return {address for address, pod in local.items() if str(pod.key) == question.pod}


def _counted(connections: Iterable[Alike]) -> Counter[Seen]:
    counts: Counter[Seen] = Counter()
    for each in connections:
        counts[_seen(each)] += each.count
    return counts


def _seen(connections: Alike) -> Seen:
    return Seen(
        connections.flow, connections.service, connections.is_cut, connections.is_unanswered
    )


def _blocked(observer: Observer, drops: Iterable[Blocked], question: Question) -> list[Observed]:
    found = (
        observer.blocked(each.flow, each.reason, each.time_s, each.domain)
        for each in drops
        if not each.is_staged
    )
    return [each for each in found if question.pod in ("", each.source.name, each.destination.name)]
