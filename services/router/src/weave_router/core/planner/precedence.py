"""Handles routes of the host that take precedence over ours.

Normally our routes are in the main table. There, a route of the host may take the place of one of
ours, or a policy rule may send packets to another table first. Then all our routes of that family
move to a separate table, and one rule sends packets for pods there first. The rule costs each
packet a lookup (docs/adr/0012), so other hosts do not have it.

More specific routes of the host stay in force: `throw` sends their packets on to the host's tables.

If our routes are lost, the host's wider ones take the packets of pods. The nftables rules drop
these, but can be lost, too. So in mode `on`, `guards` hides those routes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from weave_model.prefix import Family, Prefix, subtract
from weave_router.core.encryption import Mode
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.overlap import MAIN_PREFERENCE, HostRoute
from weave_router.core.planner.routes import universes
from weave_router.core.state import (
    LAST_PREFERENCE,
    MAIN_TABLE,
    ROUTE_METRIC,
    KernelState,
    Route,
    RouteKind,
    Rule,
)

OWN_TABLE = 6784
# Directly after the table with the addresses of the host itself.
OWN_PREFERENCE = 1


def relevant(ranges: Collection[Prefix], found: Iterable[HostRoute]) -> frozenset[HostRoute]:
    """The routes of the host that may send packets of pods elsewhere."""
    return frozenset(
        route
        for route in found
        if (route.destination.length > 0 or route.preference < MAIN_PREFERENCE)
        and any(each.overlaps(route.destination) for each in ranges)
    )


def outranked(own: Collection[Prefix], host_routes: Iterable[HostRoute]) -> frozenset[Family]:
    """The families in which a route of the host takes all packets for one of our destinations."""
    places = frozenset(own)
    return frozenset(
        route.destination.family
        for route in host_routes
        if _takes_place(route, places)
        or (route.preference < MAIN_PREFERENCE and any(map(route.destination.contains, places)))
    )


def table(family: Family, families: Collection[Family]) -> int:
    """The table of our routes in a family. `families`: those with a separate table."""
    return OWN_TABLE if family in families else MAIN_TABLE


def separated(inputs: Inputs, found: KernelState) -> frozenset[Family]:
    """The families whose routes need a separate table.

    Without a ring the destinations are unknown, so the found state stays.
    """
    stand = () if inputs.rings is not None else found.rules
    return inputs.separated | {rule.destination.family for rule in stand if not rule.is_guard}


def arranged(
    routes: frozenset[Route], inputs: Inputs, found: KernelState
) -> tuple[frozenset[Route], frozenset[Rule]]:
    """Puts each route into its table. Adds `throw` routes and the rules that lead to the table."""
    families = separated(inputs, found)
    tables = {family: table(family, families) for family in Family}
    routes = routes.difference([route for route in routes if route.kind is RouteKind.THROW])
    moved = [route for route in routes if route.table != tables[route.destination.family]]
    placed = (replace(route, table=tables[route.destination.family]) for route in moved)
    routes = routes.difference(moved).union(placed)
    if not families:
        return routes, frozenset()
    by_key = {route.key: route for route in routes}
    ranges = [universe for universe in universes(inputs) if universe.family in families]
    for other in inputs.host_routes:
        inner = other.destination
        if any(each.contains(inner) and each != inner for each in ranges):
            thrown = Route(inner, RouteKind.THROW, OWN_TABLE)
            by_key.setdefault(thrown.key, thrown)
    wanted = by_key.values()
    rules = (Rule(OWN_PREFERENCE, OWN_TABLE, each) for each in ranges)
    return frozenset(r for r in wanted if not _is_early(r, wanted, found)), frozenset(rules)


def guards(inputs: Inputs, found: KernelState) -> Iterator[Rule]:
    """The rules that keep packets for pods off wider routes, such as the default route.

    One jumps over the host's lookup of the main table. The other one is last, and looks only at
    the routes inside the range. The kernel ignores a jump without a target, so the loss of either
    rule stops no packet. Without a ring the found rules stay.
    """
    if inputs.rings is None:
        yield from (rule for rule in found.rules if rule.is_guard)
        return
    for universe in universes(inputs) if inputs.options.encryption is Mode.ON else ():
        free = found.before_main.get(universe.family, range(1, MAIN_PREFERENCE))
        # As late as possible: `ip rule add` without a preference puts a rule before all others.
        earliest = max(OWN_PREFERENCE + 1, free.start)
        first = earliest if universe.family in inputs.separated else free.stop - 1
        if first not in free:
            # The jump would hide the node's own addresses.
            continue
        inside = [each for each in inputs.host_routes if universe.contains(each.destination)]
        # The jump would skip the rules that lead to these networks of the host.
        skipped = {r.destination for r in inside if first <= r.preference < MAIN_PREFERENCE}
        # The kernel routes a packet of the node to a Service before kube-proxy translates it.
        for part in subtract([universe], [*inputs.services, *skipped - {universe}]):
            yield Rule(first, 0, part, goto=LAST_PREFERENCE)
        # Without its VXLAN device, the node would quote a decrypted packet to the peer's underlay.
        anywhere = Prefix(universe.family, 0, 0)
        yield Rule(first, 0, anywhere, goto=LAST_PREFERENCE, errors_from=universe)
        has_equal = any(each.destination == universe for each in inside)
        yield Rule(LAST_PREFERENCE, MAIN_TABLE, universe, shortest=universe.length + has_equal)


def before_own_routes(family: Family, inputs: Inputs, found: KernelState) -> int:
    """Returns the preference of a rule that comes just before the others of this module.

    It is as late as possible, because `ip rule add` without a preference goes before all others.
    """
    if family in inputs.separated:
        return 0
    return max(0, found.before_main.get(family, range(MAIN_PREFERENCE)).stop - 2)


def _takes_place(route: HostRoute, places: Collection[Prefix]) -> bool:
    is_preferred = route.metric <= ROUTE_METRIC[route.destination.family]
    return is_preferred and route.destination in places


def _is_early(route: Route, wanted: Iterable[Route], found: KernelState) -> bool:
    """Whether a route that takes the rest must wait.

    The routes to pods move one by one, and until then they are in the main table. Before they have
    all moved, the rest of the range must not become unreachable.
    """
    if not route.takes_rest or route.table == MAIN_TABLE:
        return False
    there = {each.key for each in found.routes}
    others = (r for r in wanted if r.table == OWN_TABLE and r.kind is RouteKind.UNICAST)
    return route.key not in there and any(r.key not in there for r in others if not r.takes_rest)
