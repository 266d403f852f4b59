"""Tests a hint that a tunnel has become narrower. No I/O, no clock.

Any host can forge a hint, so a hint only starts probes. Each round has one probe of the present MTU
and one of the hinted size. One answer to the former refutes the hint. CHECK_TRIES answers to the
latter confirm it. So an outage, which loses both, confirms nothing.
"""

from __future__ import annotations

from math import inf

from weave_router.core.paths.path_mtu import CHECK_TRIES, TIMEOUT_S

# A test ends before TCP repeats a segment for the second time, 0.6 s after the first loss.
ROUND_S = 0.08
ROUNDS = 2 * CHECK_TRIES
# After a false hint. It bounds the probes that hints can cause.
PAUSE_S = 1.0


class MtuHint:
    """The hints about one tunnel, tested one at a time. Sizes are bytes of the inner IP packet."""

    def __init__(self) -> None:
        self.next_at = inf
        # The hint that waits for a test. 0: none.
        self._waiting = 0
        self._paused_until = -inf
        # The sizes of the running test. 0: there is none.
        self._mtu = self._size = 0
        self._rounds = self._answers = 0

    @property
    def is_unanswered(self) -> bool:
        """Whether all probes of a test have left, and it has no result."""
        return self._rounds == ROUNDS

    def take(self, size: int, now: float) -> None:
        """Takes a hint. It replaces one that still waits."""
        if size < self._size and not self._answers:
            # The probes have met a second, narrower link.
            self._size = size
        elif size != self._size:
            self._waiting = size
            if not self._size:
                self.next_at = max(now, self._paused_until)

    def poll(self, mtu: int, now: float) -> tuple[int, ...]:
        """The sizes of the probes to send now. `mtu` is the size that pods may send."""
        if now < self.next_at:
            return ()
        if not self._size and 0 < self._waiting < mtu:
            self._mtu, self._size, self._waiting = mtu, self._waiting, 0
        if not self._size:
            self._waiting, self.next_at = 0, inf
            return ()
        if self.is_unanswered or mtu != self._mtu:
            self._end(now + ROUND_S)
            return ()
        self._rounds += 1
        self.next_at = now + (ROUND_S if self._rounds < ROUNDS else TIMEOUT_S)
        return self._mtu, self._size

    def answered(self, size: int, now: float) -> bool:
        """Takes the answer to a probe. Returns whether it confirms its size as the new MTU."""
        if self._size and size >= self._mtu:
            self._end(now + PAUSE_S)
        elif size == self._size:
            self._answers += 1
            if self._answers == CHECK_TRIES:
                self._end(now)
                return True
        return False

    def _end(self, paused_until: float) -> None:
        self._mtu = self._size = self._rounds = self._answers = 0
        self._paused_until = paused_until
        self.next_at = paused_until if self._waiting else inf
