"""Decides from small probes whether the end of a peer's tunnel answers. No I/O, no clock.

    UNKNOWN --answer--> UP          one answer is enough, because no failure is known
    UNKNOWN --losses--> DOWN
    UP      --losses--> DOWN        LOSSES probes in a row without an answer
    DOWN    --streak--> UP          answers in a row, more of them after a recent failure.
                                    If the path was never up, one is enough.

While a path is up, the next probe follows a lost one at once. So a dead path is detected LOSSES
timeouts after its first lost probe. A path that fails again and again must answer for longer and
longer before it is used.
"""

from __future__ import annotations

import enum
import random

# A path is down after four losses. If 10 % of probes are lost by chance, this
# happens once in five hours.
LOSSES = 4
# Far above the RTT in a cluster. Slow paths get four times their own RTT.
TIMEOUT_S = 0.75
_RTT_FACTOR = 4.0
MAX_TIMEOUT_S = 5.0
# Intervals between probes: of a path that is down, of one that was never up, and of one that has
# begun to answer again. Paths were never up when nodes start together.
DOWN_INTERVAL_S = 3.0
NEW_INTERVAL_S = 1.0
# A path counts as new for this many losses.
_NEW_LOSSES = 30
STREAK_INTERVAL_S = 0.5
# Answers in a row. Doubled while the path fails again within FLAP_S.
STREAK = 3
MAX_STREAK = 24
FLAP_S = 120.0
_JITTER = 0.25
# The loss is that of the latest probes. With fewer, a single lost one would look like a bad path.
_LATEST = 100
_FEWEST = 20
# The weight of a new sample in TCP (RFC 6298).
_RTT_GAIN = 0.125
# Routine probes leave at multiples of this time. To wake the process costs more than a probe.
BEAT_S = 1.0


class State(enum.Enum):
    """The state of a path."""

    UNKNOWN = "unknown"
    UP = "up"
    DOWN = "down"


def on_beat(at: float, latest: float) -> float:
    """The multiple of `BEAT_S` that is nearest to `at`, and not after `latest`."""
    return min(round(at / BEAT_S), latest // BEAT_S) * BEAT_S


class Liveness:
    """The state of one tunnel. Times are seconds of a monotonic clock."""

    def __init__(self, rng: random.Random, first_at: float, shortest_s: float = 0.0) -> None:
        """`shortest_s`: the shortest time between two probes."""
        self._shortest_s = shortest_s
        self.state = State.UNKNOWN
        # Smoothed. 0: not measured yet.
        self.rtt_s = 0.0
        self.passed_at = 0.0
        self.next_at = first_at
        self._rng = rng
        self._is_waiting = False
        self._losses = 0
        # The latest probes since the path came up, and one bit for each. 1: it was lost.
        self._counted = self._latest = 0
        self._answers = 0
        self._streak = 1
        self._up_since = first_at

    @property
    def is_in_doubt(self) -> bool:
        """Whether the last probe was lost."""
        return self._losses > 0

    @property
    def loss_percent(self) -> int:
        """The loss among the latest 100 probes since the path came up."""
        return self._latest.bit_count() * 100 // max(self._counted, _FEWEST)

    def poll(self, now: float, interval_s: float) -> bool:
        """Counts a probe that was not answered in time. True: send the next one now.

        `interval_s` is the shortest time between probes of a path that is down.
        """
        if now < self.next_at:
            return False
        if self._is_waiting:
            self._lost(now)
            if self.state is State.DOWN:
                self.next_at = now + self._pause(interval_s)
                return False
        self._is_waiting = True
        self.next_at = now + self._timeout()
        return True

    def answered(self, now: float, rtt_s: float, interval_s: float) -> None:
        """Takes an answer, in time or late."""
        self.rtt_s = self.rtt_s + _RTT_GAIN * (rtt_s - self.rtt_s) if self.rtt_s else rtt_s
        self.passed_at = max(self.passed_at, now - rtt_s)
        self._is_waiting = False
        self._losses = 0
        self._note(is_lost=False)
        self._answers += 1
        if self.state is State.UNKNOWN or (
            self.state is State.DOWN and self._answers >= self._streak
        ):
            self.state = State.UP
            self._up_since = now
            self._counted = self._latest = 0
        self.next_at = now + self._pause(interval_s)
        if self.state is State.UP and not self._shortest_s:
            self.next_at = on_beat(self.next_at, now + interval_s * (1 + _JITTER))

    def _lost(self, now: float) -> None:
        self._is_waiting = False
        self._answers = 0
        self._note(is_lost=True)
        self._losses += 1
        if self.state is State.DOWN or self._losses < LOSSES:
            return
        if self.state is State.UP:
            is_flapping = now - self._up_since < FLAP_S
            self._streak = min(self._streak * 2, MAX_STREAK) if is_flapping else STREAK
        self.state = State.DOWN

    def _note(self, *, is_lost: bool) -> None:
        self._counted = min(self._counted + 1, _LATEST)
        self._latest = (self._latest << 1 | is_lost) & ((1 << _LATEST) - 1)

    def _pause(self, interval_s: float) -> float:
        if self.state is State.DOWN:
            is_new = self._streak == 1 and self._losses < _NEW_LOSSES
            down_s = max(interval_s, NEW_INTERVAL_S if is_new else DOWN_INTERVAL_S)
            pause = STREAK_INTERVAL_S if self._answers else down_s
        else:
            pause = interval_s
        return max(self._shortest_s, pause * (1 + self._rng.uniform(-_JITTER, _JITTER)))

    def _timeout(self) -> float:
        # Answers to slow probes may be read late, so their RTT says little.
        return self._shortest_s or min(MAX_TIMEOUT_S, max(TIMEOUT_S, _RTT_FACTOR * self.rtt_s))
