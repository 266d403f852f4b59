"""Repeated work. A job that fails is a problem in the status, and the others go on."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from weave_nftables.keeper import Keeper
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.tasks.retried import Retried

# A server never returns. After this time its last failure counts as solved.
_SOLVED_S = 30.0


class Jobs:
    """Belongs to one event loop."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._failures: dict[str, str] = {}
        self._keepers: list[Keeper] = []

    def problems(self) -> list[str]:
        """The current failures."""
        return [*self._failures.values(), *(each.failure for each in self._keepers if each.failure)]

    def keep(self, name: str, keeper: Keeper) -> None:
        """Runs the keeper of a table, which repeats its work by itself."""
        self._keepers.append(keeper)
        self._supervisor.start(name, keeper.run())

    def repeat(self, name: str, work: Callable[[], Awaitable[None]], pause_s: float = 2.0) -> None:
        """Runs `work` now, and again after each end."""
        self._supervisor.start(name, self._repeat(name, work, pause_s))

    async def _repeat(self, name: str, work: Callable[[], Awaitable[None]], pause_s: float) -> None:
        job = Retried(f"maintain {name}")

        def solved() -> None:
            job.succeeded()
            self._failures.pop(name, "")

        while True:
            timer = asyncio.get_running_loop().call_later(_SOLVED_S, solved)
            try:
                with job.attempt():
                    await work()
                    solved()
            finally:
                timer.cancel()
            if job.failure:
                self._failures[name] = job.failure
            await asyncio.sleep(pause_s)
