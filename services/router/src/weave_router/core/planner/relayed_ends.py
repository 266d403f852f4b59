"""Routes that let packets for a peer's overlay address take a relay, as those for its pods do.

Inside WireGuard, a peer's tunnel ends at its overlay address, so that address has a route into the
WireGuard device. That route is wrong for two kinds of other packets. Those of this node must take
the relay while the peer has one. Those that this node relays have a source that WireGuard refuses.

So the address gets a second route, through the VXLAN device, while any node does not reach the
peer. One rule sends all packets there, except those of the tunnel itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from weave_router.core.planner import precedence, routes
from weave_router.core.planner.inputs import Inputs
from weave_router.core.state import RELAY_TABLE, KernelState, Route, Rule


def planned(inputs: Inputs, found: KernelState) -> tuple[frozenset[Route], frozenset[Rule]]:
    """Returns the routes and their rules. They stay as found while paths are unknown."""
    if inputs.rings is None or (paths := inputs.settled_paths) is None:
        return (
            frozenset(route for route in found.routes if route.table == RELAY_TABLE),
            frozenset(rule for rule in found.rules if rule.table == RELAY_TABLE),
        )
    wanted = frozenset(_routes(inputs, paths))
    families = {route.destination.family for route in wanted}
    return wanted, frozenset(
        Rule(precedence.before_own_routes(each.family, inputs, found), RELAY_TABLE, each)
        for each in routes.universes(inputs)
        if each.family in families
    )


def _routes(inputs: Inputs, paths: routes.Paths) -> Iterator[Route]:
    for name, path in paths.items():
        if path.wireguard and (path.route.via or name in inputs.cut_off):
            for address in path.wireguard.vteps:
                if route := routes.through_tunnel(paths, name, address):
                    yield replace(route, table=RELAY_TABLE, source=routes.source(inputs, address))
