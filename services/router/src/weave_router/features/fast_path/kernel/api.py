"""What the fast path needs of the kernel. `holder` has the real one, and `testing` a fake."""

from __future__ import annotations

from typing import Protocol

from weave_router.features.fast_path.core.flow_cache import FlowCache, Found


class Datapath(Protocol):
    """The programs in the kernel. Only `invalidate` may run next to another call."""

    def arrange(self, wanted: FlowCache) -> Found:
        """Runs the programs. Raises OSError if the kernel cannot run them."""
        ...

    def invalidate(self) -> None:
        """The next packet of each connection takes the normal path. Never blocks."""
        ...

    def switch_off(self) -> bool:
        """All packets take the normal path until the next `arrange`, also after `close`. The
        programs still report resets. Returns whether they were on. Raises OSError."""
        ...

    def remove(self) -> int:
        """Removes the programs, also those of a former process, and counts them. Raises OSError."""
        ...

    def close(self) -> None:
        """The programs continue."""
        ...
