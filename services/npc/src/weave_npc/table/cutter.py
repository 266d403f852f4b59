"""Ends running connections that a change forbids, and resumes those that are allowed again."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncGenerator, Callable, Collection, Hashable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from itertools import islice
from typing import NamedTuple

from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_npc.cluster.allowance import Allowance
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.connections import Alike, Connections
from weave_runtime.tasks.retried import Retried

# Changes come in bursts. Each look walks through the table of all connections, which takes the
# kernel a few milliseconds even where there are none.
PAUSE_S = 0.1
# The pause after a refusal of the kernel.
RETRY_S = 1.0
# Pods come and go all the time, so their addresses are collected. Twice this time is well within
# the quarantine of an address.
REASSIGNED_S = 5.0
# For the verdicts of a namespace with very many policies.
_SHARE_OF_TIME = 0.5
_RETRIED = 200

log = logging.getLogger(__name__)


class _Sorted(NamedTuple):
    """The connections whose entries must change."""

    cut: list[Alike]
    # Cut ones that are allowed again.
    healed: list[Alike]
    # Allowed ones from before the table.
    unlabelled: list[Alike]
    # Their verdict depends on which end has opened them, and that is unknown.
    unclear: list[Alike]


class Cutter:
    """Belongs to one event loop; the kernel's work is done in threads of its own."""

    def __init__(
        self, enforcement: Enforcement, open_connections: Callable[[], Connections]
    ) -> None:
        self._enforcement = enforcement
        self._open = open_connections
        self._wanted = asyncio.Event()
        # Addresses whose connections are not judged yet.
        self._doubtful: set[Prefix] = set()
        # Ends of connections that were marked for a change that the writer had not taken yet.
        self._early: set[Prefix] = set()
        self._allowance = Allowance(_SHARE_OF_TIME)
        # Connections whose pods had no time left for a verdict. A later look finds them again.
        self._postponed: dict[Hashable, Alike] = {}
        self._reading = asyncio.Lock()
        self._opened: tuple[ThreadPoolExecutor, Connections] | None = None
        self.cut = 0
        self._work = Retried("end the connections that network policies forbid")

    def request(self, addresses: Collection[Prefix]) -> None:
        """The table has changed for connections of these addresses. Never blocks."""
        if addresses:
            self._doubtful.update(addresses)
            self._wanted.set()

    async def run(self) -> None:
        """Looks after each change until it is cancelled."""
        loop = asyncio.get_running_loop()
        with (
            ThreadPoolExecutor(1, thread_name_prefix="connections") as reader,
            ThreadPoolExecutor(1, thread_name_prefix="marks") as marker,
            self._work,
        ):
            connections = await loop.run_in_executor(reader, self._open)
            self._opened = reader, connections
            collecting = asyncio.create_task(self._request_reassigned())
            try:
                while True:
                    await self._wanted.wait()
                    self._wanted.clear()
                    is_done = await self._judge(marker, connections)
                    await asyncio.sleep(PAUSE_S if is_done else RETRY_S)
            finally:
                collecting.cancel()
                self._opened = None
                connections.close()

    async def involving(self, addresses: Collection[Prefix]) -> AsyncGenerator[list[Alike]]:
        """The connections that begin or end at these addresses, part by part.

        The next part is read while the caller works on one. Raises OSError and NotReady.
        """
        if self._opened is None:
            raise NotReady("the connections of this node cannot be read yet")
        thread, connections = self._opened
        loop = asyncio.get_running_loop()
        async with self._reading:
            parts = connections.involving(addresses)
            following = loop.run_in_executor(thread, next, parts, None)
            try:
                while (found := await following) is not None:
                    following = loop.run_in_executor(thread, next, parts, None)
                    yield found
            finally:
                # Nobody waits for this part any more, nor for its error.
                following.cancel()
                # The kernel answers no other question before this one is read completely.
                await loop.run_in_executor(thread, deque, parts, 0)

    async def _request_reassigned(self) -> None:
        while True:
            addresses = self._enforcement.take_reassigned()
            # Meanwhile the change reaches the kernel, and the pod's last packets arrive.
            await asyncio.sleep(REASSIGNED_S)
            self.request(addresses)

    async def _judge(self, marker: ThreadPoolExecutor, connections: Connections) -> bool:
        """Returns whether all wanted connections are judged."""
        addresses, self._doubtful = self._doubtful, set()
        loop = asyncio.get_running_loop()
        self._forget_cuts(addresses)
        cut_before, allowed = self.cut, 0
        is_early, marked = False, set[Prefix]()
        try:
            async with aclosing(self._due(addresses)) as parts:
                async for found in parts:
                    is_early |= self._enforcement.is_changing
                    cut, healed, unlabelled, unclear = self._sort(found)
                    for each in (*cut, *healed):
                        marked |= {each.flow.source, each.flow.destination}
                    await loop.run_in_executor(marker, connections.mark, cut, healed)
                    if unlabelled or unclear:
                        await loop.run_in_executor(marker, connections.adopt, unlabelled, unclear)
                    self.cut += sum(each.count for each in cut)
                    allowed += sum(each.count for each in healed)
        except OSError as error:
            self._work.failed(error)
            self.request(addresses)
            return False
        self._work.succeeded()
        # Such a change may be undone before it comes into the kernel.
        self._early = self._early | marked if is_early else set()
        self.request(self._early)
        if self._postponed:
            self._wanted.set()
        if self.cut > cut_before or allowed:
            told = {"cut": self.cut - cut_before, "allowed": allowed}
            log.info("connections judged again", extra=told)
        return True

    async def _due(self, addresses: Collection[Prefix]) -> AsyncGenerator[list[Alike]]:
        """The connections of these addresses, and then some of those that were postponed."""
        if addresses:
            async with aclosing(self.involving(addresses)) as parts:
                async for found in parts:
                    yield found
        if self._postponed:
            yield [self._postponed.pop(key) for key in list(islice(self._postponed, _RETRIED))]

    def _forget_cuts(self, judged: set[Prefix]) -> None:
        """`_sort` notes those again that still exist."""
        kept = self._enforcement.local - judged
        self._enforcement.cut_off = {
            destination: left
            for destination, sources in self._enforcement.cut_off.items()
            if destination not in judged and (left := sources & kept)
        }

    def _sort(self, found: Iterable[Alike]) -> _Sorted:
        world, local = self._enforcement.world, self._enforcement.local_pods()
        kinds = _Sorted([], [], [], [])
        for alike in found:
            is_allowed = is_reverse = self._allowance.allows(world, alike.flow, local)
            if alike.reverse and is_allowed is not None:
                is_reverse = self._allowance.allows(world, alike.reverse, local)
            if is_allowed is None or is_reverse is None:
                self._postponed[alike.flow, alike.is_cut, alike.group.handles[0]] = alike
                continue
            if is_reverse is not is_allowed:
                kinds.unclear.append(alike)
                continue
            if is_allowed and not alike.is_judged(local):
                kinds.unlabelled.append(alike)
            if not is_allowed and (flow := alike.flow).source in local:
                self._enforcement.cut_off.setdefault(flow.destination, set()).add(flow.source)
            if is_allowed is alike.is_cut:
                (kinds.healed if is_allowed else kinds.cut).append(alike)
        return kinds
