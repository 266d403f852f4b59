"""Derives paths from the kernel. They stay after a restart until probes disagree."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.encryption import Stage
from weave_router.core.planner import sets
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.state import KernelState, Route, RouteKind
from weave_router.core.trust import Trust, covers


class Inheritance:
    """What the last process left in the kernel. Each part is taken once."""

    def __init__(self, found: KernelState, universes: Sequence[Prefix]) -> None:
        self._kernel: KernelState | None = found
        self._trusted = sets.addresses("trusted", found.sets)
        # An FDB entry is missing because the peer is `on`, or because another program deleted it.
        known = (each.mac for each in found.neighbours if each.link in naming.VXLAN.values())
        inside = {entry.mac for entry in found.fdb if covers(universes, [entry.remote])}
        self._stages = dict.fromkeys(known, Stage.WAIT) | {
            entry.mac: Stage.SEND if entry.mac in inside else Stage.LISTEN for entry in found.fdb
        }
        was_plain = any(e.mac not in inside and e.remote not in self._trusted for e in found.fdb)
        self._default = Stage.LISTEN if was_plain else Stage.WAIT
        # A peer that got no packets on purpose has its blocks in this set.
        withheld = sets.addresses("relayed", found.sets)
        self.withheld_nothing = bool(self._stages) and not (inside or withheld)

    def take(self, peer: Peer) -> tuple[Stage, Trust | None]:
        """The first states of a peer. A new peer at a trusted address inherits no trust."""
        found = self._stages.pop(naming.tunnel_mac(peer.name), None)
        is_trusted = bool(peer.underlay) and self._trusted.issuperset(peer.underlay)
        if is_trusted and found is Stage.LISTEN:
            return Stage.TRUSTED, Trust.CLEAR
        return (
            found or self._default,
            Trust.ACCEPTED if is_trusted and found is Stage.SEND else None,
        )

    def take_kernel(self) -> KernelState | None:
        """The state with routes and ports."""
        found, self._kernel = self._kernel, None
        return found


def adopt(
    own: PeerName,
    found: Iterable[Route],
    peers: Iterable[Peer],
    rings: Mapping[Family, RingView],
) -> dict[PeerName, Path]:
    """The path to each peer for which there is a route to one of its blocks."""
    by_gateway: dict[Prefix, PeerName] = {}
    for peer in peers:
        if peer.name != own:
            by_gateway[naming.tunnel_link_local(peer.name)] = peer.name
            by_gateway |= dict.fromkeys(peer.underlay, peer.name)
    owners = {block: owner for owner, blocks in blocks_by_owner(rings).items() for block in blocks}
    paths: dict[PeerName, Path] = {}
    for route in sorted(found, key=lambda r: r.destination):
        owner = owners.get(route.destination)
        is_ours = route.kind is RouteKind.UNICAST
        if owner is None or owner == own or route.gateway is None or not is_ours:
            continue
        hop = by_gateway.get(route.gateway)
        if hop is not None and owner not in paths:
            paths[owner] = _path(owner, hop, route)
    return paths


def _path(owner: PeerName, hop: PeerName, route: Route) -> Path:
    if hop != owner:
        return Path(PathKind.RELAY, via=hop, mtu=route.mtu)
    if route.link in naming.VXLAN.values():
        return Path(PathKind.VXLAN, mtu=route.mtu)
    return Path(PathKind.DIRECT, link=route.link, mtu=route.mtu)
