"""Answers questions that take longer than a browser may wait for one answer."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Hashable

from weave_cli.web.live import WAIT_S

# Some run in a thread, and may connect to a pod.
MAX_RUNNING = 4
# A browser that still wants an answer has come back by then. For a later one it would be stale.
KEPT_S = 10.0


class Questions:
    """Runs questions. The browser asks again until the answer is there."""

    def __init__(self) -> None:
        self._running: dict[Hashable, asyncio.Task[object]] = {}

    async def answer(
        self,
        question: Hashable,
        ask: Callable[[], Coroutine[None, None, object]],
        wait_s: float = WAIT_S,
    ) -> object | None:
        """The result of `ask`. None: ask again."""
        if question not in self._running:
            if len(self._running) >= MAX_RUNNING:
                self._forget_abandoned()
            if len(self._running) >= MAX_RUNNING:
                # Without this pause, the browser would ask again at once.
                await asyncio.wait(
                    self._running.values(),
                    timeout=wait_s,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                return None
            self._running[question] = begun = asyncio.create_task(ask())
            begun.add_done_callback(lambda done: self._expire(question, done))
        work = self._running[question]
        await asyncio.wait({work}, timeout=wait_s)
        if not work.done():
            return None
        self._running.pop(question, None)
        return work.result()

    def _expire(self, question: Hashable, done: asyncio.Task[object]) -> None:
        def forget() -> None:
            if self._running.get(question) is done:
                del self._running[question]

        # The browser may never come back for the error, and asyncio would log that as a defect.
        if not done.cancelled():
            done.exception()
        done.get_loop().call_later(KEPT_S, forget)

    def _forget_abandoned(self) -> None:
        """Removes answers for which no browser came back."""
        for question in [each for each, work in self._running.items() if work.done()]:
            del self._running[question]
