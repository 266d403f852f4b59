"""Connection tracking, as far as the router needs it. `host.connections` reads and changes it,
`weave_router.testing.tracking` simulates it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Protocol

from weave_model.prefix import Prefix
from weave_router.core.rules.connections import Masquerade


class Tracking(Protocol):
    """The tracked connections of the host. All calls may come from any thread, at any time."""

    def remove(self, addresses: Collection[Prefix]) -> int:
        """Removes all connections to and from these addresses, with their translations. Returns
        their number. Raises KernelRefused, after it has tried all."""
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

    def remove_excess(self, excess: Mapping[Prefix, int], most: int) -> int:
        """Removes the given number of connections that each address has opened, but at most `most`
        in total. Returns their number.

        Raises KernelRefused, after it has tried all.
        """
        ...

    def loosen(self, universes: Collection[Prefix]) -> int:
        """Lets present TCP connections between pods pass whatever their sequence numbers are.
        Returns their number.

        Raises KernelRefused, after it has tried all.
        """
        ...

    def mentioned(self) -> set[bytes]:
        """The addresses at the ends of all connections, and maybe others. Raises KernelRefused."""
        ...

    def begun(self) -> Mapping[Prefix, int]:
        """How many connections each address has opened. Raises KernelRefused."""
        ...

    def load(self) -> tuple[int, int]:
        """The number of tracked connections, and the highest possible number. Never blocks."""
        ...
