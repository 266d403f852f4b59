"""Finds the largest packet that passes through a peer's tunnel. No I/O, no clock.

    VERIFY  tries `size`: an answer confirms it, CHECK_TRIES losses start a search
    SEARCH  halves the interval between a size that passes and one that does not
    SETTLED `mtu` passes; it is tested again at intervals
    RAISE   tries the largest size again; every SEARCH_EVERY tries a search follows

Lost packets show a limit only while small ones pass. So the caller polls only while the path is up.
ICMP is neither needed nor trusted (RFC 8899 does the same for a transport). `mtu_hint` tests what
it says.
"""

from __future__ import annotations

import enum
import random
from dataclasses import dataclass

from weave_router.core.paths.liveness import on_beat

# Losses until a size counts as too large. If 10 % of packets are lost, one in a thousand such
# decisions is wrong.
TRIES = 3
# Losses of a size that passed before. So chance alone starts a search only once in 100,000 checks.
CHECK_TRIES = 5
TIMEOUT_S = 0.75
# A black hole is noticed within this time plus CHECK_TRIES timeouts. A search
# takes up to 18 seconds.
CHECK_INTERVAL_S = 20.0
# How often a larger size is tried, and after how many such tries a whole search follows.
RAISE_INTERVAL_S = 45.0
SEARCH_EVERY = 10
_JITTER = 0.25


class Phase(enum.Enum):
    """The current step."""

    VERIFY = "verify"
    SEARCH = "search"
    SETTLED = "settled"
    RAISE = "raise"


# In these phases the size has not passed before.
_GUESSES = (Phase.SEARCH, Phase.RAISE)


@dataclass(slots=True)
class _Trial:
    """The size that is being tested."""

    phase: Phase
    size: int
    losses: int = 0
    # A probe of this size is in flight.
    is_waiting: bool = False

    def sent(self) -> None:
        """A probe of this size leaves now."""
        self.is_waiting = True

    def lost(self) -> bool:
        """The probe got no answer. Returns whether the size counts as too large now."""
        self.is_waiting = False
        self.losses += 1
        return self.losses >= (TRIES if self.phase in _GUESSES else CHECK_TRIES)


class PathMtu:
    """The limit of one tunnel. Sizes are bytes of the inner IP packet."""

    def __init__(self, rng: random.Random, floor: int, ceiling: int, now: float) -> None:
        # The size that passes, or that passed before the current search. 0: still unknown.
        self.mtu = 0
        # Not even the floor passes.
        self.too_small = False
        self.next_at = now
        self._rng = rng
        self._floor, self._ceiling = floor, ceiling
        self._trial = _Trial(Phase.VERIFY, ceiling)
        self._low, self._high = floor - 1, ceiling
        self._raise_at = now
        self._raises = 0

    @property
    def limit(self) -> int:
        """The largest size that both ends allow."""
        return self._ceiling

    @property
    def in_use(self) -> int:
        """The size that pods may send."""
        return self.mtu or self._ceiling

    def lower(self, size: int, now: float) -> None:
        """Probes have shown that `size` passes, and `in_use` does not. One byte more is tried next,
        and only if that passes, a search follows."""
        self._low, self._high = size, self.in_use
        self.mtu, self.too_small = size, False
        self._begin(Phase.SEARCH, size + 1, now)

    def check(self, now: float) -> None:
        """Brings the next routine test forward."""
        if self._trial.phase is Phase.SETTLED and not self._trial.is_waiting:
            self.next_at = min(self.next_at, now)

    def restart(self, now: float) -> None:
        """Starts again after the path came back, perhaps as another one. It tries the last known
        size first."""
        self._begin(Phase.VERIFY, self.in_use, now)

    def poll(self, now: float, interval_s: float) -> int:
        """The size of the probe to send now. 0: none. `interval_s` is the
        interval of small ones."""
        if now < self.next_at:
            return 0
        if self._trial.is_waiting:
            if self._trial.lost():
                self._too_large(now, interval_s)
                if now < self.next_at:
                    return 0
        elif self._trial.phase is Phase.SETTLED:
            self._next_check(now)
        self._trial.sent()
        self.next_at = now + TIMEOUT_S
        return self._trial.size

    def answered(self, size: int, now: float, interval_s: float) -> None:
        """Takes the answer to a packet of this size. Late answers count as well."""
        if size < self._trial.size:
            return
        self.too_small = False
        if self._trial.phase is Phase.SEARCH:
            self._low, self._high = size, max(self._high, size)
            self._search(now, interval_s)
            return
        self.mtu = size
        self._settle(now, interval_s)

    def _too_large(self, now: float, interval_s: float) -> None:
        match self._trial.phase:
            case Phase.VERIFY | Phase.SETTLED:
                self._low, self._high = self._floor - 1, self._trial.size - 1
                self._search(now, interval_s)
            case Phase.SEARCH:
                self._high = self._trial.size - 1
                self._search(now, interval_s)
            case Phase.RAISE:
                self._raises += 1
                self._raise_at = now + self._jittered(RAISE_INTERVAL_S)
                if self._raises % SEARCH_EVERY == 0:
                    self._low, self._high = max(self.mtu, self._floor - 1), self._trial.size - 1
                    self._search(now, interval_s)
                else:
                    self._settle(now, interval_s)

    def _search(self, now: float, interval_s: float) -> None:
        if self._low < self._high:
            self._begin(Phase.SEARCH, (self._low + self._high + 1) // 2, now)
            return
        self.too_small = self._low < self._floor
        self.mtu = 0 if self.too_small else self._low
        self._raise_at = now + self._jittered(RAISE_INTERVAL_S)
        self._settle(now, interval_s)

    def _settle(self, now: float, interval_s: float) -> None:
        self._trial = _Trial(Phase.SETTLED, self.mtu or self._floor)
        pause_s = max(CHECK_INTERVAL_S, 4 * interval_s)
        self.next_at = on_beat(now + self._jittered(pause_s), now + pause_s * (1 + _JITTER))
        if self._trial.size < self._ceiling:
            self.next_at = max(now, min(self.next_at, self._raise_at))

    def _next_check(self, now: float) -> None:
        if self._trial.size < self._ceiling and now >= self._raise_at:
            self._begin(Phase.RAISE, self._ceiling, now)

    def _begin(self, phase: Phase, size: int, now: float) -> None:
        self._trial = _Trial(phase, size)
        self.next_at = now

    def _jittered(self, seconds: float) -> float:
        return seconds * (1 + self._rng.uniform(-_JITTER, _JITTER))
