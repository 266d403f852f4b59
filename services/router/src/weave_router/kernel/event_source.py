"""Events of the kernel, and what they require."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Protocol


class Concern(enum.Flag):
    """What an event requires."""

    NOTHING = 0
    # Compare the kernel with the plan.
    STATE = enum.auto()
    # The same with a delay, because an attach may be working on a pod's link.
    PORT = enum.auto()
    # Check the underlay again: addresses, devices, routes.
    UPLINKS = enum.auto()
    # Check again for routes of the host inside the range of pods.
    OVERLAPS = enum.auto()
    # Check again which devices may have a fast path.
    QUEUES = enum.auto()
    # Read again: some events are still waiting, or some were lost.
    MORE = enum.auto()


class EventSource(Protocol):
    """Events of the kernel: a file descriptor to wait for, and calls to read them."""

    def fileno(self) -> int:
        """Readable when there are events."""
        ...

    def read(self) -> Concern:
        """Reads events and returns what they require. Never blocks."""
        ...

    def is_in_doubt(self, is_busy: Callable[[str], bool] = ...) -> bool:
        """Whether a pod's link that was reported by `Concern.PORT` still differs from the expected
        one. Call this after the events had time to settle. Busy links wait for the next call."""
        ...

    def close(self) -> None:
        """Closes the descriptor."""
        ...
