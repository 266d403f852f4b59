"""Closes the pods that network policies protect, while npc's table is lost (docs/adr/0029).

npc has prepared the transaction, and undoes it when it restores its table.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from weave_netlink import policy_table
from weave_netlink.policy_table import FALLBACK, FALLBACK_FILE, TABLE, Fallback
from weave_netlink.transactions import TransactionSocket
from weave_nftables.keeper import Keeper
from weave_nftables.monitor import Monitor
from weave_router.node.problems import Problem, Problems
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.cancelling import in_thread

# An npc that runs has restored its table in this time.
_AGAIN_S = 1.0
_POLL_S = _AGAIN_S / 4
_CLOSED = Problem(
    "policies-missing",
    "another program removed or replaced the nftables table inet weave-npc, and npc has not "
    "restored it: pods with network policies get no new connections, except from this node. "
    "See that npc runs and reaches the API server",
)


class PolicyFallback:
    """Acts in the network namespace of the creating thread."""

    def __init__(self, run_dir: Path, problems: Problems, monitor: Monitor) -> None:
        self._run_dir = run_dir
        self._problems = problems
        self._kernel = TransactionSocket()
        self._npc_port: int | None = None
        self._is_first = True
        self._closed_at: float | None = None
        self._keeper = Keeper(
            monitor,
            [f"inet {TABLE}"],
            self._check,
            # npc's changes need no comparison. There is one for each new pod.
            own_ports=lambda: (self._kernel.port, self._npc_port or self._kernel.port),
            # So only an interval finds that npc has opened the pods again.
            interval_s=lambda: _POLL_S if self._closed_at else None,
            backoff=Backoff(longest_s=_POLL_S),
            purpose="close the pods whose network policies are not in the kernel",
        )

    async def run(self) -> None:
        """Follows the table until it is cancelled."""
        with self._kernel:
            await self._keeper.run()

    async def _check(self, changed_at: float | None) -> list[str]:
        """Returns no repair, because npc makes and reports that."""
        loop = asyncio.get_running_loop()
        is_changed = self._is_first or (
            bool(changed_at) and os.access(self._run_dir / FALLBACK_FILE, os.F_OK)
        )
        if not (is_changed or self._closed_at):
            return []
        is_closed = await in_thread(self._close_if_lost if is_changed else self._is_closed)
        self._is_first = False
        self._closed_at = (self._closed_at or loop.time()) if is_closed else None
        lasts = self._closed_at is not None and loop.time() - self._closed_at >= _AGAIN_S
        self._problems.tell("policies", [_CLOSED] if lasts else [])
        return []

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
