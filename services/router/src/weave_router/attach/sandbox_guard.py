"""Restores what sandboxes lose, and adapts to what pods change.

A sandbox belongs to its pod and to later plugins. So the router only restores what disappeared
without a replacement.

Each sandbox has its own listener. The kernel reports events of a namespace only inside it, unless
the router had one more capability. A listener keeps its namespace alive. So the router often checks
whether the sandbox's path still leads there.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial

from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError
from weave_router.attach.sandbox_repairs import SandboxRepairs
from weave_router.core.attach import sandbox
from weave_router.core.attach.attachments import Phase, Record
from weave_router.core.attach.sandbox import Difference
from weave_router.core.errors import NoEntry
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.reconcile.settled import Settled
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

# The steps of one change are read together.
SETTLE_S = 0.2
# If a pod changes its network without end, its sandbox is finally checked at this interval.
BUSY_INTERVAL_S = 10.0
# Only what is still missing after this time is repaired, since a plugin may be between two steps.
CONFIRM_S = 0.3
# How long a sandbox may outlive its end because of the listener. Each check is
# one stat() per sandbox.
PATHS_INTERVAL_S = 2.0


@dataclass(slots=True)
class _Watched:
    events: Settled
    path: str
    inode: tuple[int, int]
    repair: Retried


class SandboxGuard:
    """Watches the sandboxes of all attachments. Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, repairs: SandboxRepairs
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self.repairs = repairs
        self._watched: dict[AttachmentKey, _Watched] = {}
        self._is_closed = False
        # In order of request. Each one is listed once, however often its sandbox changes.
        self._due: dict[AttachmentKey, None] = {}
        self._has_due = asyncio.Event()
        # The differences found by the last check.
        self._suspected: dict[AttachmentKey, list[Difference]] = {}
        # Attachments whose sandbox could not be entered.
        self._shut: dict[AttachmentKey, Retried] = {}

    async def watch(self, record: Record) -> None:
        """Starts to watch an attachment's sandbox. Idempotent. Ignores a sandbox that is gone.

        If the sandbox cannot be entered now, `follow_paths` tries again.
        """
        path, identity = record.attachment.netns_path, record.identity
        if identity is None or record.key in self._watched:
            return
        try:
            source = await run_in(
                self._executor, partial(self._kernel.sandbox_events, path, identity)
            )
        except NoEntry as error:
            if not self._is_closed and self._node.attachments.get(record.key):
                work = Retried(f"watch the sandbox of {record.key}")
                self._shut.setdefault(record.key, work).failed(error)
            return
        except DomainError:
            self._stop_entering(record.key)
            return
        self._stop_entering(record.key)
        is_gone = self._is_closed or self._node.attachments.get(record.key) is None
        if record.key in self._watched or is_gone:
            source.close()
            return
        events = Settled(
            source,
            SETTLE_S,
            lambda _: self._ask(record.key),
            reads_on=False,
            longest_s=BUSY_INTERVAL_S,
        )
        repair = Retried(f"repair the sandbox of {record.key}")
        self._watched[record.key] = _Watched(
            events, path, (identity.device, identity.inode), repair
        )
        # Something may have changed before the listener existed.
        self._ask_later(record.key)

    def release(self, key: AttachmentKey) -> None:
        """Stops watching. Idempotent."""
        self._stop_entering(key)
        watched = self._watched.pop(key, None)
        if watched is None:
            return
        watched.events.close()
        watched.repair.give_up()
        self._suspected.pop(key, None)
        self._node.data_path.drift.forget(str(key))

    def close(self) -> None:
        """Stops all watches permanently."""
        self._is_closed = True
        for key in [*self._watched, *self._shut]:
            self.release(key)

    async def run(self) -> None:
        """Checks changed sandboxes forever."""
        while True:
            await self._has_due.wait()
            self._has_due.clear()
            while self._due:
                key = next(iter(self._due))
                del self._due[key]
                record = self._node.attachments.get(key)
                if record is not None:
                    await self._look_safely(record)

    async def follow_paths(self) -> None:
        """Releases sandboxes that have ended, and checks all others at intervals, forever."""
        rounds = 0
        interval_s = self._node.settings.resync_interval_s
        rounds_per_resync = max(1, round(interval_s / PATHS_INTERVAL_S))
        while True:
            await pulse(PATHS_INTERVAL_S)
            rounds += 1
            for key, watched in list(self._watched.items()):
                if self._kernel.sandbox_inode(watched.path) != watched.inode:
                    self.release(key)
                elif watched.repair.failure or rounds % rounds_per_resync == 0:
                    self._ask(key)
            for record in filter(None, map(self._node.attachments.get, list(self._shut))):
                await self.watch(record)

    def _stop_entering(self, key: AttachmentKey) -> None:
        if work := self._shut.pop(key, None):
            work.give_up()

    def _ask(self, key: AttachmentKey) -> None:
        self._due[key] = None
        self._has_due.set()

    def _ask_later(self, key: AttachmentKey) -> None:
        asyncio.get_running_loop().call_later(CONFIRM_S, self._ask, key)

    async def _look_safely(self, record: Record) -> None:
        if watched := self._watched.get(record.key):
            with watched.repair.attempt():
                await self.look(record)
            if self._watched.get(record.key) is not watched:
                watched.repair.give_up()

    async def look(self, record: Record) -> None:
        """Checks one sandbox. Repairs what is missing in two checks in a row.

        Raises DomainError.
        """
        if record.phase is Phase.PREPARING or self._node.lacks():
            return
        path = record.attachment.netns_path
        inspect = partial(self._kernel.inspect, path, record.link, record.identity)
        found = await run_in(self._executor, inspect)
        if found is None:
            return
        record = await self.repairs.follow(record, found)
        differences = sandbox.differences(sandbox.of(record), found)
        if differences and self._suspected.get(record.key) != differences:
            self._suspected[record.key] = differences
            self._ask_later(record.key)
            return
        is_repaired = False
        try:
            if differences and self._node.settings.repairs_drift:
                is_repaired = await self.repairs.repair(record)
            self._suspected.pop(record.key, None)
        finally:
            texts = {
                f"{record.key}: {d.kind} is {d.found} instead of {d.expected}": is_repaired
                for d in differences
            }
            if self._node.attachments.get(record.key) is not None:
                self._node.data_path.drift.note(str(record.key), texts)
