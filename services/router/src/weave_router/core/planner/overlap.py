"""Finds routes of the host that share addresses with the range of pods."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from weave_model.prefix import Prefix

# Default routes contain every universe. So do the two halves that VPN clients use in their place.
_MAX_DEFAULT_LENGTH = 1
# Preference of the policy rule that leads to the main table.
MAIN_PREFERENCE = 32766


@dataclass(frozen=True, slots=True)
class HostRoute:
    """A foreign route of the host, or a policy rule that rejects packets itself.

    `link` is empty if the route has no device, or several.
    """

    destination: Prefix
    link: str = ""
    metric: int = 0
    # Preference of the policy rule that sends packets to it, at most MAIN_PREFERENCE.
    preference: int = MAIN_PREFERENCE
    # The rule selects packets by more than their destination.
    is_selective: bool = False


def overlaps(
    universes: Iterable[Prefix], routes: Iterable[Prefix], addresses: Collection[Prefix] = ()
) -> list[tuple[Prefix, Prefix]]:
    """Pairs of a universe and a route that are in conflict, sorted.

    Like the default route, a wider one only loses the addresses of the universe. That is a conflict
    if one of the host's `addresses` is among them.
    """
    return sorted(
        (universe, route)
        for universe in universes
        for route in set(routes)
        if route.length > _MAX_DEFAULT_LENGTH and universe.overlaps(route)
        if universe.contains(route) or any(map(universe.contains, addresses))
    )
