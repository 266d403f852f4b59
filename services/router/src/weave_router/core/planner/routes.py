"""Derives the routes from the ring.

An address is always on the peer that owns its block. So a node has a /32 or /128 route to each of
its own pods. The routes to the blocks of a peer use that peer's path. The rest of the universe is
`unreachable`. Otherwise pods that scan unallocated addresses would fill the neighbour table, which
all namespaces share.

Packets from a tunnel may only go on to peers that this node reaches without a relay. So two nodes
that route to each other by mistake send a packet on once, not 64 times. `relayed` has the blocks of
all other peers. The guard rejects packets from a tunnel to these. A separate routing table would do
the same, but its rule would make all lookups of the host longer (docs/adr/0012).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, coalesce, subtract
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.memo import Memo
from weave_router.core.planner.peer_path import (
    PathKind,
    PeerPath,
)
from weave_router.core.state import KernelState, Route, RouteKind

Paths = Mapping[PeerName, PeerPath]


def by_place(blocks: frozenset[Route], pods: Iterable[Route]) -> frozenset[Route]:
    """One route for each destination. A route to an own pod replaces that
    of a peer's equal block."""
    own = {route.destination: route for route in pods}
    # Numbers are compared faster than prefixes.
    starts = {destination.address for destination in own}
    near = [route for route in blocks if route.destination.address in starts]
    return blocks.difference(r for r in near if r.destination in own).union(own.values())


def port_routes(inputs: Inputs) -> Iterable[Route]:
    """Routes to the pods with an open port."""
    for port in inputs.ports:
        if port.open:
            yield from ports.routes(port, inputs.overlay or ())


def block_routes(inputs: Inputs, paths: Paths, memo: Memo) -> frozenset[Route]:
    """The routes of all blocks and VTEPs, and of space without an owner. The ring must be known."""
    relays = {name: paths.get(path.route.via) for name, path in paths.items() if path.route.via}
    values = paths, owners(inputs, memo), relays
    routes = memo.union(_routes_to, values, Inputs(inputs.options, inputs.overlay))
    return routes.union(_unreachable(inputs, routes))


def owners(inputs: Inputs, memo: Memo) -> Mapping[PeerName, Sequence[Prefix]]:
    """`blocks_by_owner` for the rings of a plan."""
    return memo.latest("blocks", blocks_by_owner, inputs.rings or {})


def _routes_to(
    name: PeerName,
    path: PeerPath,
    blocks: Sequence[Prefix] | None,
    relay: PeerPath | None,
    inputs: Inputs,
) -> Iterable[Route]:
    paths = {name: path} | ({path.route.via: relay} if path.route.via and relay else {})
    found = (_block_route(inputs, paths, name, block) for block in blocks or ())
    return {r.destination: r for r in (*found, *_into_wireguard(inputs, path)) if r}.values()


def _into_wireguard(inputs: Inputs, path: PeerPath) -> Iterable[Route]:
    """Routes to the VTEPs inside WireGuard. They are more specific than those of the blocks.

    An IPv6 route takes much memory. So an IPv6 address gets none if the peer's FDB entries name
    only its IPv4 address. Packets to it take the route of its block, as those to pods do.
    """
    if inside := path.wireguard:
        used = set(map(path.vtep, path.ends))
        for vtep in inside.vteps:
            if vtep.family is Family.IPV4 or vtep in used or used.isdisjoint(inside.vteps):
                yield Route(vtep, link=inside.device, source=source(inputs, vtep))


def host_networks(inputs: Inputs, universe: Prefix) -> list[Prefix]:
    """The destinations of the host's routes inside a universe. These routes stay in force."""
    destinations = (route.destination for route in inputs.host_routes)
    return [each for each in destinations if universe.contains(each) and each != universe]


def _unreachable(inputs: Inputs, routes: Iterable[Route]) -> Iterable[Route]:
    """Leaves out Services: the kernel routes a packet of the node before kube-proxy translates it.

    A remaining part must not hide a wider route to a peer, or one of the host inside the range.
    """
    blocks = [route.destination for route in routes]
    for universe in universes(inputs):
        inner = host_networks(inputs, universe)
        for part in subtract([universe], inputs.services):
            wide = (each for each in (*blocks, *inner) if each.length <= part.length)
            if not any(each.contains(part) for each in wide):
                yield Route(part, RouteKind.UNREACHABLE)


def found_block_routes(inputs: Inputs, found: KernelState) -> frozenset[Route]:
    """The block routes as found, while ring or peers are unknown."""
    links = {port.link for port in inputs.ports}
    pods = {address for port in inputs.ports for address in port.addresses}
    kept = {
        route.destination: route
        for route in found.routes
        if route.link not in links
        and not route.link.startswith(naming.POD_LINK_PREFIX)
        and route.destination not in pods
    }
    return frozenset(kept.values())


def relayed(inputs: Inputs, owned: Mapping[PeerName, Sequence[Prefix]]) -> list[Prefix] | None:
    """Blocks that this node relays no packets to. None: still unknown."""
    if inputs.rings is None or (paths := inputs.settled_paths) is None:
        return None
    return [
        block
        for name, path in paths.items()
        if path.route.kind is PathKind.RELAY or not path.allows_transit
        for block in owned.get(name, ())
    ]


def universes(inputs: Inputs) -> list[Prefix]:
    """The address ranges, from the ring if it is known."""
    if not inputs.rings:
        return list(inputs.options.universes)
    return [view.universe for _, view in sorted(inputs.rings.items())]


def blocks_by_owner(rings: Mapping[Family, RingView]) -> dict[PeerName, list[Prefix]]:
    """The blocks of each peer. Adjacent blocks are merged."""
    owned: dict[PeerName, list[Prefix]] = {}
    for view in rings.values():
        for block in view.blocks:
            owned.setdefault(block.owner, []).append(block.prefix)
    return {owner: coalesce(blocks) if blocks[1:] else blocks for owner, blocks in owned.items()}


def through_tunnel(paths: Paths, peer: PeerName, destination: Prefix) -> Route | None:
    """A route to a peer by the VXLAN device, also where other packets skip that device."""
    if (path := paths.get(peer)) is None:
        return None
    first = path.route.via or peer
    if first not in paths or (hop := paths[first].hop) is None:
        return None
    is_ipv4 = destination.family is hop.address.family is Family.IPV4
    via = hop.address if is_ipv4 else naming.tunnel_link_local(first)
    mtu = path.route.tunnel_mtu if path.route.kind is PathKind.DIRECT else path.route.mtu
    return Route(destination, link=hop.device, gateway=via, onlink=True, mtu=mtu)


def _block_route(inputs: Inputs, paths: Paths, name: PeerName, block: Prefix) -> Route | None:
    path, route, options = paths[name], paths[name].route, inputs.options
    link, own = path.device(block.family, paths), source(inputs, block)
    if route.kind is PathKind.RELAY and route.via:
        name = route.via
    if not link or (hop := paths[name].hop) is None:
        return None
    if link == hop.device:
        # IPv4 over the IPv6 underlay has an IPv6 gateway, too (RTA_VIA).
        is_ipv4 = block.family is hop.address.family is Family.IPV4
        via = hop.address if is_ipv4 else naming.tunnel_link_local(name)
        mtu = route.tunnel_mtu if route.kind is PathKind.DIRECT else route.mtu
        return Route(block, link=link, gateway=via, onlink=True, source=own, mtu=mtu)
    if route.kind is PathKind.DIRECT:
        near = next((a for a in path.underlay if a.family is Family.IPV4), None)
        return Route(block, link=link, gateway=near, source=own, mtu=route.mtu) if near else None
    # The MTU of sleeve's device includes the VXLAN headers.
    largest = min(options.mtu, options.tunnel_mtus.get(Family.IPV4, options.mtu))
    return Route(block, link=link, source=own, mtu=route.mtu or largest)


def source(inputs: Inputs, destination: Prefix) -> Prefix | None:
    """Returns the node's overlay address in the family of a destination."""
    return next((a for a in inputs.overlay or () if a.family is destination.family), None)
