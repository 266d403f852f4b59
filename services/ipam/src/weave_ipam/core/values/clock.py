"""A clock that never goes back, although the clock of the machine may."""

from __future__ import annotations

# Unix time as a float has a resolution of 2.4e-7 s. This margin is larger, so a deadline has always
# passed when its wall time has come.
GRAIN_S = 1e-5


class SteadyClock:
    """Counts the seconds since its creation.

    It adds the forward steps of wall time, except those that `set_wall` reports, and ignores
    backward steps. So a correction of the wall clock delays a deadline at most by the size of the
    correction. A quarantine that is over stays over.
    """

    def __init__(self, wall: float) -> None:
        self.now = 0.0
        self.wall = wall

    def advance(self, wall: float) -> None:
        """Updates `now`. `wall` is the current wall time."""
        self.now += max(0.0, wall - self.wall)
        self.wall = wall

    def set_wall(self, forward_s: float) -> None:
        """The wall clock was set forward, or back if negative. No time has passed by that."""
        self.wall += forward_s

    def to_wall(self, steady: float) -> float:
        """Returns the wall time at which `now` will be `steady`."""
        return self.wall + steady - self.now + GRAIN_S


def earlier(one: float | None, other: float | None) -> float | None:
    """Returns the earlier of two deadlines. None stands for no deadline."""
    return other if one is None or (other is not None and other < one) else one
