"""Probes the tunnels and direct paths to all peers, chooses the paths, and
knows what to publish."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Mode
from weave_router.core.mtu import MIN_IPV4_MTU, MIN_IPV6_MTU
from weave_router.core.paths import path_choice
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import Direct, Reach
from weave_router.core.paths.prober import Quality, Target, Verdict
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Path, PathKind
from weave_router.node.node import Node
from weave_router.paths.probing import Echo, Probing
from weave_router.paths.second_probes import SecondProbes

# If more paths change at a time, they have one cause, and the log counts them.
_MAX_LINES = 8
_SETTLE_S = 0.05
# How long a peer counts as present after the mesh lost it. When gossip restarts, it
# knows no peers for a moment.
_ABSENCE_S = 30.0

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Echoes:
    """Sends the probes. Paths of a kind without an echo are not probed."""

    tunnel: Echo | None = None
    # For tunnels with an end that has no IPv6.
    ipv4_tunnel: Echo | None = None
    # For paths without a tunnel.
    direct: Echo | None = None
    # Sends packets of a pod to peers that do not answer the others.
    pod: Echo | None = None


class PathFinder:
    """Keeps `node.paths` up to date. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        echoes: Echoes,
        on_chosen: Callable[[], None],
        *,
        on_states: Callable[[], None] = lambda: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`on_chosen` is called when paths have changed, and `on_states` when the states of tunnels
        have changed."""
        self._node = node
        self._on_chosen = on_chosen
        self._on_states = on_states
        self._wake = asyncio.Event()
        self._facts_changed = True
        tunnels_by_family = {Family.IPV6: echoes.tunnel, Family.IPV4: echoes.ipv4_tunnel}
        self._tunnels = {
            family: Probing(echo, self._wake.set)
            for family, echo in tunnels_by_family.items()
            if echo
        }
        self._direct = Probing(echoes.direct, self._wake.set) if echoes.direct else None
        self._direct_targets: dict[PeerName, Target] = {}
        self._second = SecondProbes(node, echoes.pod, self._wake.set) if echoes.pod else None
        self._targets: dict[PeerName, Target] = {}
        self._clock = clock
        # When each peer was last in the mesh.
        self._last_seen: dict[PeerName, float] = {}
        self._on_verdicts: Callable[[], None] = lambda: None
        node.paths.measure_by(self._quality)

    def when_judged(self, callback: Callable[[], None]) -> None:
        """Sets the function that is called after each new verdict, and after changed facts."""
        self._on_verdicts = callback

    def refresh(self) -> None:
        """Takes changed facts of the node. Idempotent; never blocks."""
        self._facts_changed = True
        self._wake.set()

    def reach(self) -> Reach | None:
        """What this node may publish about its tunnels. None: too little is known yet."""
        node = self._node
        if self._facts_changed or node.mesh.peers is None or node.lacks():
            return None
        return path_choice.own_reach(node.paths.verdicts, self._present())

    async def run(self) -> None:
        """Probes and chooses forever."""
        async with asyncio.TaskGroup() as tasks:
            for probing in self._tunnels.values():
                tasks.create_task(probing.run())
            if self._direct is not None:
                tasks.create_task(self._direct.run())
            if self._second is not None:
                tasks.create_task(self._second.run())
            while True:
                self._wake.clear()
                if self._facts_changed:
                    self._facts_changed = False
                    self._aim()
                self._decide()
                await self._wake.wait()
                # Changes that come together, for example at a start, are decided together.
                await asyncio.sleep(_SETTLE_S)

    def _aim(self) -> None:
        self._targets = targets = _tunnel_targets(self._node)
        for family, probing in self._tunnels.items():
            probing.follow({p: t for p, t in targets.items() if t.address.family is family})
        if self._direct is not None:
            self._direct_targets = _direct_targets(self._node)
            self._direct.follow(self._direct_targets)

    def _decide(self) -> None:
        node = self._node
        if node.own.name is None:
            return
        verdicts = {
            peer: verdict
            for probing in self._tunnels.values()
            for peer, verdict in probing.verdicts().items()
        }
        if self._second is not None:
            verdicts = self._second.judged(verdicts, self._targets, self._present())
        _log_verdicts(node, verdicts)
        if node.paths.learn_verdicts(verdicts):
            self._on_states()
        self._on_verdicts()
        chosen = path_choice.choose(
            node.own.name,
            verdicts,
            _relays(node),
            self._present(),
            node.paths.chosen,
            self._direct_ways(),
        )
        has_moved = node.settle_claims()
        if chosen != node.paths.chosen:
            node.paths.choose(chosen, changes=_log_paths(node, chosen))
            has_moved = True
        if has_moved:
            self._on_chosen()

    def _quality(self, peer: PeerName) -> Quality:
        known = self._node.paths
        path, verdict = known.chosen.get(peer, Path()), known.verdicts.get(peer, Verdict())
        if self._direct is not None and path.kind is PathKind.DIRECT:
            return self._direct.quality(peer)
        if self._second is not None and verdict.is_by_pod:
            return self._second.quality(peer)
        target = self._targets.get(peer)
        probing = self._tunnels.get(target.address.family) if target else None
        return probing.quality(peer) if probing else Quality()

    def _present(self) -> Collection[PeerName]:
        now = self._clock()
        self._last_seen |= dict.fromkeys(self._node.mesh.present, now)
        self._last_seen = {p: at for p, at in self._last_seen.items() if now - at <= _ABSENCE_S}
        return self._last_seen

    def _direct_ways(self) -> dict[PeerName, Direct]:
        if self._direct is None:
            return {}
        verdicts = self._direct.verdicts()
        targets = self._direct_targets
        return {p: Direct(targets[p].link, v) for p, v in verdicts.items() if p in targets}


def _relays(node: Node) -> Mapping[PeerName, Reach]:
    """What the peers publish that may relay packets of this node. If it sends no unencrypted
    packets, its relays must not do so either."""
    endpoints = node.mesh.endpoints
    consents = {peer: e.offer.consent for peer, e in endpoints.items() if e.offer.consent.packed}
    reaches = path_choice.encrypted_relays(
        node.mesh.reaches, node.paths.verdicts, consents, node.encryption.trust.mutual
    )
    if node.encryption.mode is not Mode.ON:
        return reaches
    return {
        peer: reach
        for peer, reach in reaches.items()
        if peer in endpoints and not endpoints[peer].sends_clear
    }


def _tunnel_targets(node: Node) -> dict[PeerName, Target]:
    """Where the probes of all tunnels go."""
    if node.lacks() or node.mesh.peers is None:
        return {}
    floor = MIN_IPV6_MTU if Family.IPV6 in node.families else MIN_IPV4_MTU
    mtus = {device.name: device.mtu for device in tunnels.devices(node.options())}
    source = _first_ipv4(node.own.overlay or ())
    targets = {}
    for peer, (link, address) in node.probe_ends().items():
        is_ipv4 = address.family is Family.IPV4
        if is_ipv4 and source is None:
            continue
        endpoint = node.mesh.endpoints.get(peer)
        theirs = endpoint.mtu if endpoint is not None else 0
        # A peer's MTU below the smallest one of the overlay is ignored.
        ceiling = max(floor, min(mtus[link], theirs or mtus[link]))
        origin = source if is_ipv4 else None
        targets[peer] = Target(link, address, floor, ceiling, origin, width=mtus[link])
    return targets


def _direct_targets(node: Node) -> dict[PeerName, Target]:
    """Where direct probes go: to overlay addresses of peers that allow it, as
    if these were on our link.

    The other kernel answers ARP for any of its own addresses. The probes have our overlay address
    as source: a network that checks sources may drop these packets and let others pass.
    """
    source = _first_ipv4(node.own.overlay or ())
    if node.lacks() or node.mesh.peers is None or source is None:
        return {}
    targets = {}
    for peer in node.mesh.peers:
        endpoint, link = node.mesh.endpoints.get(peer.name), node.direct_link(peer)
        overlay = _first_ipv4(endpoint.overlay) if endpoint is not None else None
        if endpoint is not None and overlay is not None and link:
            ceiling = min(node.mtu, endpoint.mtu or node.mtu)
            targets[peer.name] = Target(
                link, overlay, MIN_IPV4_MTU, ceiling, source, width=node.mtu
            )
    return targets


def _first_ipv4(addresses: tuple[Prefix, ...]) -> Prefix | None:
    return next((a for a in addresses if a.family is Family.IPV4), None)


def _log_verdicts(node: Node, after: Mapping[PeerName, Verdict]) -> None:
    changes: dict[PeerName, str] = {}
    for peer, verdict in after.items():
        known = node.paths.verdicts.get(peer, Verdict())
        if verdict.state is not known.state and State.DOWN in (verdict.state, known.state):
            is_lost = verdict.state is State.DOWN
            changes[peer] = (
                "no answer through the tunnel" if is_lost else "the tunnel answers again"
            )
        if verdict.mtu and verdict.mtu != known.mtu:
            log.info("->[%s]: Effective MTU verified at %d", node.mesh.title(peer), verdict.mtu)
        if verdict.too_small and not known.too_small:
            log.warning("->[%s]: not even the smallest MTU passes", node.mesh.title(peer))
    log_changes(node, changes)


def _log_paths(node: Node, after: Mapping[PeerName, Path]) -> int:
    """Logs the changed paths and returns their number."""
    before = node.paths.chosen
    changes = {
        peer: f"using {path_choice.describe(path, node.mesh.title)}"
        for peer, path in after.items()
        if path != before.get(peer, Path())
    }
    log_changes(node, changes)
    return len(changes)


def log_changes(node: Node, changes: Mapping[PeerName, str]) -> None:
    """Logs the words for each peer, or counts the peers if they are many."""
    if len(changes) <= _MAX_LINES:
        for peer, words in changes.items():
            log.info("->[%s]: %s", node.mesh.title(peer), words)
    else:
        for words, count in Counter(changes.values()).most_common(_MAX_LINES):
            log.info("->[%d peers]: %s", count, words)
