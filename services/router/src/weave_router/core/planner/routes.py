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

from collections.abc import Iterable, Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, coalesce, subtract
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.planner.inputs import Inputs, Path, PathKind, Peer
from weave_router.core.state import KernelState, Route, RouteKind

Hops = Mapping[PeerName, tuple[str, Prefix]]


def by_place(blocks: Iterable[Route], pods: Iterable[Route]) -> frozenset[Route]:
    """One route for each destination. A route to an own pod replaces that
    of a peer's equal block."""
    return frozenset({route.destination: route for route in (*blocks, *pods)}.values())


def port_routes(inputs: Inputs) -> Iterable[Route]:
    """Routes to the pods with an open port."""
    for port in inputs.ports:
        if port.open:
            yield from ports.routes(port, inputs.overlay or ())


def block_routes(inputs: Inputs, hops: Hops) -> list[Route]:
    """The routes of all blocks and of space without an owner. Ring and peers must be known."""
    routes: list[Route] = []
    own = inputs.options.name
    peers = {peer.name: peer for peer in inputs.peers or () if peer.name != own}
    for name, blocks in blocks_by_owner(inputs.rings or {}).items():
        if name in peers:
            routes += _peer_routes(inputs, hops, peers[name], blocks)
    return [*_unreachable(inputs, routes), *routes]


def _unreachable(inputs: Inputs, routes: Iterable[Route]) -> Iterable[Route]:
    """Leaves out Services: the kernel routes a packet of the node before kube-proxy translates it.

    A remaining part must not hide a wider route to a peer, or one of the host inside the range.
    """
    blocks = [route.destination for route in routes]
    for universe in universes(inputs):
        inner = [
            r.destination for r in inputs.host_routes if r.destination.length > universe.length
        ]
        for part in subtract([universe], inputs.services):
            if not any(each.contains(part) for each in (*blocks, *inner)):
                yield Route(part, RouteKind.UNREACHABLE)


def found_block_routes(inputs: Inputs, found: KernelState) -> list[Route]:
    """The block routes as found, while ring or peers are unknown."""
    links = {port.link for port in inputs.ports}
    pods = {address for port in inputs.ports for address in port.addresses}
    return [
        route
        for route in found.routes
        if route.link not in links
        and not route.link.startswith(naming.POD_LINK_PREFIX)
        and route.destination not in pods
    ]


def relayed(inputs: Inputs) -> list[Prefix] | None:
    """Blocks that this node relays no packets to. None: still unknown.

    Their owners are reached through a relay, or they get unencrypted packets as trusted peers.
    While a peer is `on`, the same holds for all other owners that get unencrypted packets.
    """
    if inputs.rings is None or inputs.peers is None:
        return None
    return [
        block
        for name, blocks in blocks_by_owner(inputs.rings).items()
        if inputs.paths.get(name, Path()).kind is PathKind.RELAY
        or name in inputs.trusting
        or (inputs.has_strict_peer and name != inputs.options.name and name not in inputs.encrypted)
        for block in blocks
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
    return {owner: coalesce(blocks) for owner, blocks in owned.items()}


def _peer_routes(
    inputs: Inputs, hops: Hops, peer: Peer, blocks: Iterable[Prefix]
) -> Iterable[Route]:
    path = inputs.paths.get(peer.name, Path())
    for block in blocks:
        source = next((a for a in inputs.overlay or () if a.family is block.family), None)
        match path.kind:
            case PathKind.NONE:
                continue
            # IPv6 stays in the tunnel: without a route only IPv4 can be probed (docs/adr/0008).
            case PathKind.DIRECT if block.family is Family.IPV4:
                gateway = next((a for a in peer.underlay if a.family is Family.IPV4), None)
                if gateway is None or peer.name not in hops:
                    continue
                yield Route(block, link=path.link, gateway=gateway, source=source, mtu=path.mtu)
            case PathKind.VXLAN | PathKind.DIRECT:
                if peer.name in hops:
                    mtu = path.mtu if path.kind is PathKind.VXLAN else path.tunnel_mtu
                    yield _tunnel_route(hops[peer.name], peer.name, block, source, mtu)
            case PathKind.RELAY:
                if path.via is not None and path.via in hops:
                    yield _tunnel_route(hops[path.via], path.via, block, source, path.mtu)


def _tunnel_route(
    end: tuple[str, Prefix], hop: PeerName, block: Prefix, source: Prefix | None, mtu: int
) -> Route:
    link, address = end
    # IPv4 over the IPv6 underlay has an IPv6 gateway, too (RTA_VIA).
    gateway = address if block.family is address.family is Family.IPV4 else None
    return Route(
        block,
        link=link,
        gateway=gateway or naming.tunnel_link_local(hop),
        onlink=True,
        source=source,
        mtu=mtu,
    )
