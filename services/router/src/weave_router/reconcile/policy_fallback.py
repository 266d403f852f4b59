"""Closes the pods that network policies protect, while npc's table is lost (docs/adr/0029).

npc has prepared the transaction, and undoes it when it restores its table.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from pathlib import Path

from weave_netlink import policy_table
from weave_netlink.policy_table import FALLBACK, FALLBACK_FILE, Fallback, TableEvents
from weave_netlink.transactions import TransactionSocket
from weave_router.node.problems import Problem, Problems
from weave_runtime.cancelling import in_thread
from weave_runtime.readers import keep_reading
from weave_runtime.retried import Retried
from weave_runtime.waits import is_set_within

# An npc that runs has restored its table in this time.
_AGAIN_S = 1.0
_CLOSED = Problem(
    "policies-missing",
    "another program removed or replaced the nftables table inet weave-npc, and npc has not "
    "restored it: pods with network policies get no new connections, except from this node. "
    "See that npc runs and reaches the API server",
)


class PolicyFallback:
    """Acts in the network namespace of the creating thread."""

    def __init__(self, run_dir: Path, problems: Problems) -> None:
        self._run_dir = run_dir
        self._problems = problems
        self._events = TableEvents()
        self._kernel = TransactionSocket()
        self._changed = asyncio.Event()
        # Its own changes need no look. There is one for each new pod.
        self._npc_port: int | None = None

    async def run(self) -> None:
        """Follows the table until it is cancelled."""
        loop = asyncio.get_running_loop()
        work = Retried("close the pods whose network policies are not in the kernel")
        with closing(self._events), self._kernel, work:
            keep_reading(self._events.fileno(), self._hear)
            try:
                await self._follow(work)
            finally:
                loop.remove_reader(self._events.fileno())

    async def _follow(self, work: Retried) -> None:
        loop = asyncio.get_running_loop()
        closed_at: float | None = None
        is_changed = True
        with work.attempt():
            # Only 0.2.0 and earlier have this chain. The file is from before a rollback then.
            is_changed = not policy_table.rules(self._kernel, "labels")
        while True:
            self._changed.clear()
            with work.attempt():
                look = self._close_if_lost if is_changed or work.failure else self._is_closed
                closed_at = (closed_at or loop.time()) if await in_thread(look) else None
            lasts = closed_at is not None and loop.time() - closed_at >= _AGAIN_S
            self._problems.tell("policies", [_CLOSED] if lasts else [])
            limit_s = _AGAIN_S / 4 if closed_at or work.failure else None
            is_changed = await is_set_within(self._changed, limit_s)

    def _hear(self) -> None:
        others = self._events.writers() - {self._kernel.port, self._npc_port}
        if others and os.access(self._run_dir / FALLBACK_FILE, os.F_OK):
            self._changed.set()

    def _close_if_lost(self) -> bool:
        """Returns whether the pods are closed."""
        # In this order, because npc writes the file after the table.
        found = policy_table.identity(self._kernel)
        if fallback := Fallback.read(self._run_dir):
            self._npc_port = fallback.port
            if not found or found != fallback.identity:
                policy_table.fall_back(self._kernel, fallback.requests)
        return self._is_closed()

    def _is_closed(self) -> bool:
        return bool(policy_table.rules(self._kernel, FALLBACK))
