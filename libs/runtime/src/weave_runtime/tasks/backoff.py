"""The waits between tries."""

from __future__ import annotations

# A service restarts within a second. gRPC's own back-off of 1 s to 120 s would be too long.
FIRST_RETRY_S = 0.05
LONGEST_RETRY_S = 1.0


class Backoff:
    """Doubles the wait after each failure, up to a limit. The defaults suit calls to a service of
    the same node."""

    def __init__(self, first_s: float = FIRST_RETRY_S, longest_s: float = LONGEST_RETRY_S) -> None:
        self._first_s = first_s
        self._longest_s = longest_s
        # The next wait.
        self.wait_s = first_s

    def next_s(self) -> float:
        """How long to wait after this failure."""
        wait_s = self.wait_s
        self.wait_s = min(wait_s * 2, self._longest_s)
        return wait_s

    def reset(self) -> None:
        """Starts again with the shortest wait, after a success."""
        self.wait_s = self._first_s
