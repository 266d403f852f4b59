"""Routes through the VXLAN device, for packets that need its header (`core.rules.openings`).

A direct path has no such header, and sleeve adds its own to IPv4 without a look at the packet's
mark. So these peers get a second route to each of their blocks, in a table that a mark selects.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.planner import precedence, routes
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.memo import Memo
from weave_router.core.planner.peer_path import PathKind, PeerPath
from weave_router.core.state import DETOUR_MARK, DETOUR_TABLE, KernelState, Route, RouteKind, Rule


def planned(
    inputs: Inputs, found: KernelState, memo: Memo
) -> tuple[frozenset[Route], frozenset[Rule]]:
    """The routes, and the rule that leads to them. They stay as found while paths are unknown."""
    options = inputs.options
    if not options.has_policies or not (options.settings.direct or options.encrypts_by_process):
        return frozenset(), frozenset()
    before = frozenset(route for route in found.routes if route.table == DETOUR_TABLE)
    if inputs.rings is None or (paths := inputs.settled_paths) is None:
        return before, frozenset(rule for rule in found.rules if rule.mark == DETOUR_MARK)
    owned = routes.owners(inputs, memo)
    unprobed = {b for p, path in paths.items() if path.has_tunnel is None for b in owned.get(p, ())}
    wanted = memo.union(_routes_to, (paths, owned))
    wanted |= {route for route in before if route.destination in unprobed}
    universe = next((u for u in routes.universes(inputs) if u.family is Family.IPV4), None)
    if not wanted or universe is None:
        return frozenset(), frozenset()
    taken = {route.destination for route in wanted}
    wanted |= set(_left_out(set(routes.host_networks(inputs, universe)) - taken))
    preference = precedence.before_own_routes(Family.IPV4, inputs, found)
    return wanted, frozenset([Rule(preference, DETOUR_TABLE, universe, DETOUR_MARK)])


def _routes_to(name: PeerName, path: PeerPath, blocks: Sequence[Prefix] | None) -> Iterable[Route]:
    if not path.has_tunnel or path.kind not in (PathKind.DIRECT, PathKind.VXLAN):
        return ()
    if path.device(Family.IPV4, {}) in naming.VXLAN.values():
        return ()
    ours = (block for block in blocks or () if block.family is Family.IPV4)
    found = (routes.through_tunnel({name: path}, name, block) for block in ours)
    # A tunnel packet inherits the mark, and inside WireGuard it goes to an address in a block.
    vteps = path.wireguard.vteps if path.wireguard else ()
    every = (*(replace(r, table=DETOUR_TABLE) for r in found if r), *_left_out(vteps))
    return {route.destination: route for route in every}.values()


def _left_out(networks: Iterable[Prefix]) -> Iterator[Route]:
    return (Route(n, RouteKind.THROW, DETOUR_TABLE) for n in networks if n.family is Family.IPV4)
