"""Connection tracking, as far as the router needs it. `host.connections` reads and changes it,
`weave_router.testing.tracking` simulates it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from typing import Protocol

from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_router.core.rules.census import Census, Pods, Stage
from weave_router.core.rules.connections import Connection, Masquerade


class Tracking(Protocol):
    """The tracked connections of the host. All calls may come from any thread, at any time."""

    def remove(self, addresses: Collection[Prefix]) -> int:
        """Removes all connections to and from these addresses, with their translations. Returns
        their number. Raises KernelRefused, after it has tried all."""
        ...

    def remove_if(self, sources: Collection[Prefix], is_meant: Callable[[Connection], bool]) -> int:
        """Removes some of the connections from these addresses. Returns their number. Raises
        KernelRefused, after it has tried all."""
        ...

    def remove_forbidden(self, universes: Collection[Prefix], peers: Collection[Prefix]) -> int:
        """Removes connections that the current rules would reject (`core.rules.connections`).
        Returns their number. Raises KernelRefused, after it has tried all."""
        ...

    def remove_unmasqueraded(self, masquerade: Masquerade) -> int:
        """Removes connections that are not masqueraded but would be now. Returns their number.

        Raises KernelRefused, after it has tried all.
        """
        ...

    def remove_misled(self, present: Collection[Forward], former: Collection[Forward]) -> int:
        """Removes UDP flows to these host ports that lead elsewhere than the rules do now.

        Returns their number. Raises KernelRefused, after it has tried all.
        """
        ...

    def remove_excess(self, pods: Pods, excess: Census) -> Counter[Stage]:
        """Removes at most so many entries of each holder and stage. Returns their numbers.

        Raises KernelRefused.
        """
        ...

    def loosen(self, universes: Collection[Prefix]) -> int:
        """Lets present TCP connections of pods pass whatever their sequence numbers are.
        Returns their number.

        Raises KernelRefused, after it has tried all.
        """
        ...

    def prolong(self, universes: Collection[Prefix]) -> int:
        """Gives the full timeout to relaxed TCP connections of pods that have the short one
        for unacknowledged data. Returns their number. Raises KernelRefused."""
        ...

    def forget_sequences(self, universes: Collection[Prefix]) -> int:
        """Clears what relaxed TCP connections of pods have concluded from their few packets.
        Returns their number. Raises KernelRefused, after it has tried all."""
        ...

    def mentioned(self) -> set[bytes]:
        """The addresses at the ends of all connections, and maybe others. Raises KernelRefused."""
        ...

    def census(self, pods: Pods) -> Census:
        """How many entries each holder has in each stage. Raises KernelRefused."""
        ...

    def load(self) -> tuple[int, int]:
        """The number of tracked connections, and the highest possible number. Never blocks."""
        ...
