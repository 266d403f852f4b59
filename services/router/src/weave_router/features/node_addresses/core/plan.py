"""Computes the routes, policy rules and sets that carry the connections between nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.planner import routes
from weave_router.core.planner.inputs import Peer, Share
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.state import (
    LAST_PREFERENCE,
    LAST_RESORT_TABLE,
    NODE_TABLE,
    KernelState,
    Route,
    Rule,
)
from weave_router.core.trust import covers
from weave_router.features.node_addresses.core.rules import (
    MARK,
    NODES,
    RELAYED_TO,
    UNREACHED,
    Rules,
    names,
)

# Only marked packets meet the rule, so it can come before those of the host.
_PREFERENCE = 2
_TABLES = NODE_TABLE, LAST_RESORT_TABLE


def own_addresses(underlay: Iterable[Prefix]) -> tuple[Prefix, ...]:
    """Returns the first underlay address of each family."""
    return tuple(sorted({each.family: each for each in reversed([*underlay])}.values()))


def holders(
    peers: Iterable[Peer],
    present: Collection[PeerName],
    own: Collection[Prefix],
    universes: Collection[Prefix],
) -> dict[Prefix, PeerName]:
    """Returns the peer for each InternalIP that the tunnel may carry.

    A peer must name the address itself, and its Node must have it. Of several such peers it goes
    to none, unless only one of them is in contact with the mesh.
    """
    families = {address.family for address in own}
    claims: dict[Prefix, list[PeerName]] = {}
    for peer in peers:
        for address in peer.internal:
            if address.family in families and address not in own:
                claims.setdefault(address, []).append(peer.name)
    found = {}
    for address, claimants in claims.items():
        rivals = [name for name in claimants if name in present] or claimants
        if len(rivals) == 1 and not covers(universes, [address]):
            found[address] = rivals[0]
    return found


def share(
    rules: Rules,
    addresses: Mapping[Prefix, PeerName],
    paths: Mapping[PeerName, PeerPath],
    unreached: Collection[Prefix],
    routed: Collection[Family],
) -> Share:
    """Returns the share of a node that takes part. `routed`: the families with a default route."""
    found = (routes.through_tunnel(paths, peer, address) for address, peer in addresses.items())
    tunnelled = {replace(route, table=NODE_TABLE) for route in found if route}
    unrouted = {each.family: each for each in rules.own if each.family not in routed}
    # A socket needs a route before its packet can get a mark. Unmarked packets end on the bridge.
    last_resort = {
        Route(address, table=LAST_RESORT_TABLE, link=naming.BRIDGE, source=unrouted[address.family])
        for address in addresses
        if address.family in unrouted
    }
    members = {
        NODES: addresses,
        RELAYED_TO: [a for a, peer in addresses.items() if peer in paths and _relays(paths[peer])],
        UNREACHED: [address for address in unreached if address in addresses],
    }
    families = [address.family for address in rules.own]
    return Share(
        rules,
        sets={
            names(stem)[f]: frozenset(address for address in listed if address.family is f)
            for stem, listed in members.items()
            for f in families
        },
        routes=frozenset(tunnelled | last_resort),
        rules=frozenset(
            [
                *(Rule(_PREFERENCE, NODE_TABLE, Prefix(f, 0, 0), MARK) for f in families),
                *(Rule(LAST_PREFERENCE + 1, LAST_RESORT_TABLE, Prefix(f, 0, 0)) for f in unrouted),
            ]
        ),
    )


def found_share(rules: Rules, found: KernelState) -> Share:
    """Returns the share that the former process has left in the kernel."""
    if not any(name in found.sets for name in names(NODES).values()):
        return Share()
    stems = NODES, RELAYED_TO, UNREACHED
    wanted = [names(stem)[address.family] for stem in stems for address in rules.own]
    return Share(
        rules,
        sets={name: found.sets.get(name, frozenset()) for name in wanted},
        routes=frozenset(route for route in found.routes if route.table in _TABLES),
        rules=frozenset(rule for rule in found.rules if rule.table in _TABLES),
    )


def _relays(path: PeerPath) -> bool:
    return path.allows_transit and path.route.via is None
