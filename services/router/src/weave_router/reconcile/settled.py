"""Reads an event source after its events have settled.

One change rarely is one event: an attach alone causes a dozen. Read one by one, each would wake the
loop. And a pod may change its network without end.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weave_router.kernel.event_source import Concern, EventSource

# This many waits without a break are as short as the first.
_PATIENCE = 5


class Pace:
    """How long to wait after an event. The time grows while events come without a break."""

    def __init__(self, shortest_s: float, longest_s: float) -> None:
        self._shortest_s = shortest_s
        self._longest_s = longest_s
        self._wait_s = shortest_s
        self._waits = 0

    def after(self, quiet_s: float) -> float:
        """The next time to wait. `quiet_s`: the time since the end of the last wait."""
        self._waits = self._waits + 1 if quiet_s < self._wait_s else 0
        doublings = min(max(0, self._waits - _PATIENCE), 32)
        self._wait_s = min(self._shortest_s * 2**doublings, self._longest_s)
        return self._wait_s


class Settled:
    """Reads `source` at most every `settle_s` seconds and reports the result.
    Belongs to one event loop."""

    def __init__(
        self,
        source: EventSource,
        settle_s: float,
        tell: Callable[[Concern], None],
        *,
        reads_on: bool,
        longest_s: float = 0.0,
        on_any: Callable[[], None] = lambda: None,
    ) -> None:
        """`reads_on`: if there are too many events for one turn of the loop, the others are read in
        the next turns.

        This is not for sources that a pod can keep full. While their events come without a break,
        they are read less and less often, in the end every `longest_s` seconds.

        `on_any` is called at the first event, and again when the others are read.
        """
        self._source = source
        self._pace = Pace(settle_s, max(settle_s, longest_s))
        self._listens_since = 0.0
        self._tell = tell
        self._on_any = on_any
        self._reads_on = reads_on
        self._next: asyncio.Handle | None = None
        self._listen()

    def is_in_doubt(self, is_busy: Callable[[str], bool]) -> bool:
        """See `EventSource`."""
        return self._source.is_in_doubt(is_busy)

    def close(self) -> None:
        """Stops reading and closes the source."""
        asyncio.get_running_loop().remove_reader(self._source.fileno())
        if self._next is not None:
            self._next.cancel()
        self._source.close()

    def _listen(self) -> None:
        loop = asyncio.get_running_loop()
        self._listens_since = loop.time()
        loop.add_reader(self._source.fileno(), self._on_event)

    def _on_event(self) -> None:
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._source.fileno())
        self._on_any()
        wait_s = self._pace.after(loop.time() - self._listens_since)
        self._next = loop.call_later(wait_s, self._on_settled)

    def _on_settled(self) -> None:
        self._next = None
        concern = Concern.NOTHING
        try:
            concern = self._source.read()
        finally:
            if self._reads_on and Concern.MORE in concern:
                self._next = asyncio.get_running_loop().call_soon(self._on_settled)
            else:
                self._listen()
        self._on_any()
        self._tell(concern)
