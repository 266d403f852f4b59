"""Keeps the route to each peer, and tells other nodes which peers this one reaches."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from math import inf

from weave_model.peer import PeerName
from weave_router.core.encryption import Mode
from weave_router.core.paths import path_choice
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_adoption import adopt
from weave_router.core.paths.path_choice import Direct, Reach
from weave_router.core.paths.prober import Quality
from weave_router.core.paths.probing import Probing
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import KernelState

# How long a peer counts as present after the mesh lost it. A new gossip knows no peers at first.
_ABSENCE_S = 30.0
_TUNNEL = Path()


class Routing:
    """Owns the routes, the relays in use and the presence of peers. It only reads `probing`."""

    def __init__(self, probing: Probing) -> None:
        self.routes: Mapping[PeerName, Path] = {}
        self.used_relays: set[PeerName] = set()
        self._probing = probing
        self._present_until: Mapping[PeerName, float] = {}
        self._absent: set[PeerName] = set()
        # It is read each second, and holds until the next decision or the end of an absence.
        self._reach: Reach | None = None
        self._reach_until = -inf

    def route(self, peer: PeerName) -> Path:
        """Returns the route to a peer. It is the tunnel until probes disagree."""
        return self.routes.get(peer, _TUNNEL)

    def quality(self, peer: PeerName) -> Quality:
        """Returns the latest measurements that fit the route to a peer."""
        return self._probing.quality(peer, is_direct=self.route(peer).kind is PathKind.DIRECT)

    def reach(self, facts: Facts, now: float, *, is_stale: bool) -> Reach | None:
        """Returns what this node publishes about its tunnels. None: too little is known yet."""
        if not self._probing.probers or facts.options is None or facts.peers is None:
            return None
        if is_stale or now > self._reach_until:
            if is_stale and any(peer.name not in self._present_until for peer in facts.peers):
                return None
            ends = {name: self._present_until[name] for name in self._absent}
            present = self._present_until.keys() - (p for p, end in ends.items() if end < now)
            self._reach = path_choice.own_reach(self._probing.verdicts, present)
            self._reach_until = min((end for end in ends.values() if end >= now), default=inf)
        return self._reach

    def forget_reach(self) -> None:
        """Makes the next call of `reach` compute its result again."""
        self._reach_until = -inf

    def note_presence(self, visit: Visit) -> set[PeerName]:
        """Returns the visited peers that count as present."""
        present, before, end = visit.facts.present, self._present_until, visit.now + _ABSENCE_S
        until = {p: inf if p in present else min(before.get(p, -inf), end) for p in visit.peers}
        self._present_until = visit.merged(before, until)
        self._absent = visit.others(self._absent) | (until.keys() - present)
        return {name for name, at in until.items() if visit.now <= at}

    def adopt(self, visit: Visit, kernel: KernelState) -> None:
        """Takes the routes of the last process, unless probes have judged a peer already."""
        judged = (p for p, v in self._probing.verdicts.items() if v.state is not State.UNKNOWN)
        rings = visit.facts.rings or {}
        routes = adopt(visit.options.name, kernel.routes, visit.known.values(), rings)
        self.routes = routes | {name: self.route(name) for name in judged}

    def choose(
        self,
        visit: Visit,
        present: Collection[PeerName],
        direct: Mapping[PeerName, Direct],
        trusted: Callable[[], Collection[PeerName]],
    ) -> None:
        """Chooses the visited routes. `trusted` looks at all peers, so only a fault calls it."""
        verdicts = self._probing.verdicts
        judged = [name for name in visit.peers if name in verdicts]
        has_fault = any(path_choice.is_bad(verdicts[name]) for name in judged)
        relays = self._relays(visit, trusted()) if has_fault else {}
        routes = path_choice.choose(
            visit.options.name, verdicts, relays, present, self.routes, direct, judged
        )
        self.routes = visit.merged(self.routes, routes)

    def note_relays(self, visit: Visit) -> None:
        """A relay is not trusted. So the visit gains the peers that have become one, or are none
        any more. A fault depends on other peers, so the next decision visits it again."""
        routes = map(self.route, visit.peers)
        before, self.used_relays = self.used_relays, {r.via for r in routes if r.via}
        visit.include(before ^ self.used_relays)
        for name in visit.peers:
            verdict = self._probing.verdicts.get(name)
            if (verdict and path_choice.is_bad(verdict)) or self.route(name).via:
                visit.again.add(name)

    def _relays(self, visit: Visit, trusted: Collection[PeerName]) -> Mapping[PeerName, Reach]:
        """If this node sends no plaintext, its relays must not do so either."""
        facts, is_on = visit.facts, visit.own.mode is Mode.ON
        told = {p: e.offer.consent for p, e in facts.endpoints.items() if e.offer.consent.packed}
        reaches = path_choice.encrypted_relays(facts.reaches, self._probing.verdicts, told, trusted)
        return {p: reach for p, reach in reaches.items() if not (is_on and facts.sends_clear(p))}
