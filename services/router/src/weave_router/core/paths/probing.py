"""Runs the probers of all kinds, and joins their results to one verdict on each tunnel."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from math import inf

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.changes.keys import changed
from weave_router.core.mtu import TUNNEL_OVERHEAD
from weave_router.core.paths import probes
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.effects import SendProbe
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import Direct, Reach
from weave_router.core.paths.prober import Prober, Quality, Verdict
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.planner.probe_ends import Ends, probe_ends

_UNKNOWN = Verdict()


class Probing:
    """Owns the probers, their targets and the verdicts. It knows neither routes nor encryption."""

    def __init__(self) -> None:
        self.probers: Mapping[ProbeKind, Prober] = {}
        self.verdicts: Mapping[PeerName, Verdict] = {}
        self.ends: Ends = {}
        # Peers that are probed at their overlay address, or not at all.
        self._without_link_local: set[PeerName] = set()
        # The peer at each end of plain VXLAN. None: it is made at the next hint.
        self._plain_ends: dict[Prefix, PeerName] | None = None
        # The documents whose MTUs were taken as hints.
        self._hinting: Mapping[PeerName, Reach] = {}

    def start(self, kinds: Iterable[ProbeKind], rng: random.Random) -> None:
        """Makes a prober for each kind."""
        slow = {ProbeKind.POD: probes.POD_INTERVAL_S}
        slow |= dict.fromkeys(probes.OF_PROTOCOLS, probes.PROTOCOL_INTERVAL_S)
        self.probers = {kind: Prober(rng, slow.get(kind, 0)) for kind in kinds}

    def forget_peers(self, now: float) -> None:
        """Ends all probes, and drops their verdicts."""
        self.verdicts = {}
        for prober in self.probers.values():
            prober.follow({}, now)

    @property
    def changes(self) -> int:
        """The count grows with each result that needs a decision."""
        return sum(prober.changes for prober in self.probers.values())

    def due(self, now: float) -> list[SendProbe]:
        """Returns the probes that must leave now."""
        return [SendProbe(kind, p) for kind, each in self.probers.items() for p in each.due(now)]

    def next_at(self) -> float:
        """Returns when `due` has work again."""
        times = (prober.next_at() for prober in self.probers.values())
        return min((at for at in times if at is not None), default=inf)

    def verdict(self, peer: PeerName) -> Verdict:
        """Returns the verdict on a tunnel, also if it has no probes."""
        return self.verdicts.get(peer, _UNKNOWN)

    def quality(self, peer: PeerName, *, is_direct: bool) -> Quality:
        """Returns the latest measurements of the direct path, or of the tunnel if that is up."""
        verdict, kinds = self.verdict(peer), []
        if is_direct:
            kinds = [ProbeKind.DIRECT]
        elif verdict.state is State.UP:
            kinds = [ProbeKind.POD] if verdict.is_by_pod else [*probes.OF_TUNNELS]
        found = (self.probers[kind].quality(peer) for kind in kinds if kind in self.probers)
        return max(found, key=lambda each: each.passed_at, default=Quality())

    def find_ends(self, visit: Visit) -> None:
        """Finds where the tunnels are probed. The visit gains the peers whose end has changed."""
        # Of several peers with one overlay address, only the first is probed there.
        rivals = replace(visit)
        rivals.include(self._without_link_local)
        ends = probe_ends(visit.options, rivals.peers.values(), visit.facts.endpoints)
        before, self.ends = self.ends, rivals.merged(self.ends, ends)
        self._without_link_local = {
            p for p in rivals.peers if p not in ends or ends[p][1].family is Family.IPV4
        }
        if visit.names is not None:
            visit.include(changed(before, self.ends))

    def judge(self, visit: Visit, present: Collection[PeerName]) -> dict[PeerName, Direct]:
        """Gives the probers their targets and renews `verdicts`. Returns the direct paths."""
        facts, options, before = visit.facts, visit.options, self.verdicts
        ends = {name: end for name in visit.peers if (end := self.ends.get(name))}
        targets = probes.targets(facts, options, visit.peers.values(), ends)

        def probe(kind: ProbeKind) -> dict[PeerName, Verdict]:
            if kind not in self.probers:
                return {}
            self.probers[kind].follow(targets[kind], visit.now, visit.names)
            is_tunnel = kind in probes.OF_TUNNELS or kind is ProbeKind.POD
            self.probers[kind].watch(facts.watched if is_tunnel else (), visit.now)
            return self.probers[kind].verdicts(visit.peers)

        first, doubted = {}, {}
        for kind in probes.OF_TUNNELS:
            for name, verdict in probe(kind).items():
                first[name] = verdict
                if name in present and (verdict.is_in_doubt or verdict.state is State.DOWN):
                    doubted[name] = targets[kind][name]
        visit.again.update(doubted)
        targets[ProbeKind.POD] = probes.pod_targets(facts, options, doubted)
        pod = probe(ProbeKind.POD)
        verdicts = {p: probes.joined(v, pod.get(p), before.get(p)) for p, v in first.items()}
        self.verdicts = visit.merged(before, verdicts)
        links, protocols = targets[ProbeKind.DIRECT], list(map(probe, probes.OF_PROTOCOLS))
        return {
            p: Direct(links[p].link, probes.of_direct(v, (o[p] for o in protocols if o)), v)
            for p, v in probe(ProbeKind.DIRECT).items()
        }

    def has_new_state(self, visit: Visit, before: Mapping[PeerName, Verdict]) -> bool:
        """Returns whether a visited tunnel has another state than `before`."""
        judged = ((p, v) for p in visit.peers if (v := self.verdicts.get(p)))
        return any(v.state is not before.get(p, _UNKNOWN).state for p, v in judged)

    def hint_mtu(
        self, paths: Mapping[PeerName, PeerPath], address: Prefix, mtu: int, now: float
    ) -> bool:
        """Takes an ICMP error about a VXLAN packet. The `paths` are those of the last decision."""
        if self._plain_ends is None:
            plain = ((name, path.hop) for name, path in paths.items() if path.stage.is_plain)
            self._plain_ends = {hop.address: name for name, hop in plain if hop}
        peer = self._plain_ends.get(address)
        return peer is not None and self._hint(peer, mtu - TUNNEL_OVERHEAD[address.family], now)

    def renew_hints(self, visit: Visit) -> None:
        """Takes the MTUs that peers publish. An answer is as large as its probe, so both ends of a
        tunnel find the same MTU. But ICMP may tell only one of them."""
        before, self._hinting, self._plain_ends = self._hinting, visit.facts.reaches, None
        for name in sorted(changed(before, self._hinting) & self._hinting.keys()):
            if size := self._hinting[name].exceptions.get(visit.options.name):
                self._hint(name, size, visit.now)

    def _hint(self, peer: PeerName, size: int, now: float) -> bool:
        probers = (self.probers[kind] for kind in probes.OF_TUNNELS if kind in self.probers)
        return any(prober.hint(peer, size, now) for prober in probers)
