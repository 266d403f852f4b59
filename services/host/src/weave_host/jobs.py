"""Repeated work. A job that fails is a problem in the status, and the others go on."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from weave_model.errors import DomainError
from weave_runtime.process import Supervisor

# A server never returns. After this time its last failure counts as solved.
_SOLVED_S = 30.0

log = logging.getLogger(__name__)


class Jobs:
    """`problems` always has the current failures."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._failures: dict[str, str] = {}
        self.problems = self._failures.values()

    def repeat(self, name: str, work: Callable[[], Awaitable[None]], pause_s: float = 2.0) -> None:
        """Runs `work` now, and again after each end."""
        self._supervisor.start(name, self._repeat(name, work, pause_s))

    async def _repeat(self, name: str, work: Callable[[], Awaitable[None]], pause_s: float) -> None:
        while True:
            timer = asyncio.get_running_loop().call_later(_SOLVED_S, self._failures.pop, name, "")
            try:
                await work()
                self._failures.pop(name, "")
            except Exception as error:
                problem = f"{name}: {str(error) or 'no answer'}"
                if problem != self._failures.get(name):
                    is_expected = isinstance(error, DomainError | OSError)
                    log.warning("%s", problem, exc_info=not is_expected)
                self._failures[name] = problem
            finally:
                timer.cancel()
            await asyncio.sleep(pause_s)
