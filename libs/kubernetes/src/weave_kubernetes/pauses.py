"""The waits between tries at the API server."""

from __future__ import annotations

import random

from weave_runtime.tasks.backoff import Backoff


class Pauses(Backoff):
    """A back-off with jitter, because all agents fail at the same moment.

    The default limit suits work that new pods wait for.
    """

    def __init__(
        self, first_s: float, longest_s: float = 10.0, rng: random.Random | None = None
    ) -> None:
        super().__init__(first_s, longest_s)
        self._rng = rng or random.Random()

    def next_s(self) -> float:
        """Between half of the plain back-off, and one and a half times as much."""
        return super().next_s() * (0.5 + self._rng.random())
