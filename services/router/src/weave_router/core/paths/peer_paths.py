"""The state machine that decides each `PeerPath`. No I/O, no clock (docs/design/paths.md).

An input only notes what has happened, and sets `is_stale`. `decide` then takes all steps in one
order, so no part has to wake another one:

    mode -> verdicts of probes -> routes -> trust and stage of each peer -> ports -> TCP -> devices

It takes them only for the peers on its `Agenda`. All others keep their path.

`wanted` is the result, and `applied` is what the kernel follows. Other nodes drop plaintext and
remove keys because of this node's documents. So those tell only what is applied.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming, trust
from weave_router.core.changes.keys import changed
from weave_router.core.chosen_mode import StoredMode, is_outdated
from weave_router.core.encryption import Mode, Offer, Stage, stage
from weave_router.core.key_change import Progress
from weave_router.core.mtu import TUNNEL_OVERHEAD
from weave_router.core.paths import claims, effects, own_encryption, path_choice, port_ways, probes
from weave_router.core.paths.agenda import Agenda, Visit
from weave_router.core.paths.decision import Decision, Snapshot
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.liveness import State
from weave_router.core.paths.own_encryption import Device, Failure, OwnEncryption
from weave_router.core.paths.path_adoption import Inheritance, adopt
from weave_router.core.paths.path_choice import Direct, Reach
from weave_router.core.paths.port_choice import PortChoice, PortChooser, Way
from weave_router.core.paths.port_trials import Datagram, PortTrials
from weave_router.core.paths.prober import Prober, Quality, Verdict
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.paths.tcp_needs import Situation, TcpNeeds
from weave_router.core.paths.tunnel_health import path_state
from weave_router.core.planner import tunnels, wireguard
from weave_router.core.planner.inputs import Options, Peer
from weave_router.core.planner.peer_path import Health, Path, PathKind, PeerPath, WireGuard
from weave_router.core.planner.probe_ends import probe_ends
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.planner.underlay_search import Place, TcpPath
from weave_router.core.rules.closed_ports import SPARE_PORT
from weave_router.core.state import KernelState
from weave_router.core.trust import NO_CONSENT, Consent, Pause, Trust
from weave_router.core.unencrypted import Reason, why_not_with_peer

# The kernel reports no handshake, so the devices are polled: during a change, and otherwise.
_BUSY_S, _IDLE_S = 1.0, 10.0
# Without devices, a large cluster decides less often without a reason.
_PER_PEER_S = 0.012
# Each question for WireGuard makes the kernel look for the module.
_ASK_S = 10.0
# How long after its port probe a peer may move WireGuard to the fallback port.
_MOVE_S = 4.0
# How long the node waits for the first sessions before it is ready without them.
_OPEN_S = 15.0
# How long a peer counts as present after the mesh lost it. A new gossip knows no peers at first.
_ABSENCE_S = 30.0
_UNKNOWN, _TUNNEL = Verdict(), Path()


@dataclass(slots=True)
class _Memory:
    """What the next decision must know about a peer."""

    stage: Stage
    trust: Trust | None
    applied_trust: Trust | None
    pause: Pause | None = None
    present_until: float = -inf
    # Since when the kernel leads its tunnel into WireGuard.
    encrypted_since: float | None = None
    # The router itself gives a silent peer an endpoint. So the one in a device proves the peer's
    # address only if the peer answered before the device was read.
    is_witness: bool = False
    sources: Sequence[Prefix] = ()


class PeerPaths:
    """The paths of one node. Other parts use the outputs, and only the driver calls inputs."""

    def __init__(
        self,
        mode: Mode = Mode.OFF,
        subnets: tuple[Prefix, ...] = (),
        rng: random.Random | None = None,
    ) -> None:
        """`subnets` are trusted. `rng` makes the tokens of probes, which no host may guess."""
        self.subnets = subnets
        self.facts = Facts()
        self.own = OwnEncryption(mode, mode, mode)
        self.wanted = self.applied = Decision(self.own.stored)
        self.verdicts: Mapping[PeerName, Verdict] = {}
        # The owners of the underlay addresses that several peers claim.
        self.owners: Mapping[Prefix, PeerName] = {}
        # The first sessions were open, so new pods reach the other nodes.
        self.is_open = False
        self.is_stale = True
        self.agenda = Agenda()
        self._rng = rng or random.SystemRandom()
        self._effects: list[effects.Effect] = []
        self._inherited = Inheritance(KernelState(), ())
        self._peers: dict[PeerName, _Memory] = {}
        self._absent: set[PeerName] = set()
        self._routes: Mapping[PeerName, Path] = {}
        self._claimed: Mapping[Prefix, Collection[PeerName]] = {}
        self._used_relays: set[PeerName] = set()
        self._probed: Mapping[PeerName, tuple[str, Prefix]] = {}
        # Peers that are probed at their overlay address, or not at all.
        self._without_link_local: set[PeerName] = set()
        self._ways: Mapping[PeerName, Way] = {}
        # Peers whose first session is awaited, and those that should answer through WireGuard.
        self._awaited: set[PeerName] = set()
        self._silent: set[PeerName] = set()
        self._probers: dict[ProbeKind, Prober] = {}
        self._trials: PortTrials | None = None
        self._chooser, self._ports = PortChooser(), PortChoice()
        self._tcp = TcpNeeds()
        # The last request to the devices. None: it is due again, even if nothing has changed.
        self._request: effects.ArrangeDevices | None = None
        self._is_arranging = False
        self._ask_at = self._busy_until = -inf
        self._poll_at = self._open_at = inf
        # It is read each second, and holds until the next decision or the end of an absence.
        self._reach: Reach | None = None
        self._reach_until = -inf
        # The peer at each end of plain VXLAN. None: it is made at the next hint.
        self._plain_ends: dict[Prefix, PeerName] | None = None
        # The documents whose MTUs were taken as hints.
        self._hinting: Mapping[PeerName, Reach] = {}

    # Inputs

    def restore(self, stored: StoredMode) -> None:
        """Continues with the mode of the last process."""
        self.own = OwnEncryption(self.own.option, stored.option, stored.mode, stored.choice)

    def adopt(self, found: KernelState, universes: Sequence[Prefix]) -> None:
        """Takes over the kernel of the last process. `wireguard_found` comes first: a TUN device
        outlives sleeve, and is removed then."""
        own, rounds = self.own, wireguard.found_rounds(found)
        if rounds and own.has_wireguard:
            own.progress = Progress(rounds[0], is_changing=len(rounds) > 1)
            own.is_pending = self.is_open = True
        own.is_sleeve = any(link.is_tun for link in found.links)
        self.applied = Decision(own.stored, own.names if rounds else ())
        self._inherited = Inheritance(found, universes)
        self.agenda.note_all()

    def start_probes(self, kinds: Iterable[ProbeKind]) -> None:
        """The driver has sockets for these kinds."""
        slow = {ProbeKind.POD: probes.POD_INTERVAL_S}
        slow |= dict.fromkeys(probes.OF_PROTOCOLS, probes.PROTOCOL_INTERVAL_S)
        self._probers = {kind: Prober(self._rng, slow.get(kind, 0)) for kind in kinds}
        self.is_stale = True
        self.agenda.note_all()

    def start_port_probes(self) -> None:
        """The driver has bound the fallback port."""
        self._trials, self.is_stale = PortTrials(self._rng), True
        self.agenda.note_all()

    def learn(self, facts: Facts) -> None:
        """Takes the current facts."""
        if facts != self.facts:
            self.facts = facts
            self.own.secrets = facts.secrets or self.own.secrets or facts.secrets
            self.own.is_frozen = self.own.secrets != facts.secrets
            self._poll_soon()

    def choose_mode(self, mode: Mode, unix_ms: int) -> None:
        """Chooses a mode for all nodes. Raises Conflict or NotReady."""
        self.own.choose(mode, self.facts, unix_ms)
        self.is_stale = True

    def rotate_keys(self, title: Callable[[PeerName], str] = str) -> None:
        """Begins a key rotation of all nodes. Raises Conflict, with the `title` of late peers."""
        self.own.rotate(self.facts, title)
        self.is_stale = True

    def kernel_applied(self, decision: Decision, now: float) -> None:
        """The kernel follows an earlier value of `wanted` now."""
        if decision != self.applied:
            self._poll_soon()
        self.applied = decision
        for name, peer in self._peers.items():
            if path := decision.paths.get(name):
                is_encrypted = path.stage.is_encrypted
                if is_encrypted != (peer.encrypted_since is not None):
                    peer.encrypted_since = now if is_encrypted else None
                    self.agenda.note([name])
                if peer.applied_trust is not path.trust:
                    peer.applied_trust = path.trust
                    self.agenda.note([name])

    def wireguard_found(self, now: float, *, is_there: bool) -> None:
        """Takes whether the kernel has WireGuard, or sleeve can do its work."""
        self.own.has_wireguard, self._ask_at, self.is_stale = is_there, now + _ASK_S, True

    def devices_arranged(
        self,
        request: effects.ArrangeDevices,
        found: Sequence[wireguard.Found],
        error: str,
        now: float,
    ) -> None:
        """Takes the state of the devices in their order, up to the one that had the `error`."""
        own, before = self.own, self.own.failure
        self._is_arranging, self._poll_at, self.is_stale = False, inf, True
        since = before.since if before else now
        own.failure = Failure([*request.tunnels][len(found)], error, since) if error else None
        if error and not before:
            # The device may be gone. It is tried again after the next plan has made it.
            self.applied = replace(self.applied, devices=())
            self._effects.append(effects.Replan())
            return
        if error and own.mode is Mode.OFF and own.is_pending:
            own.forget_keys()
        # After a while the node continues without the next device, if no peer uses it.
        if not error or (found and not own.moved and now - since >= own_encryption.PATIENCE_S):
            devices = {
                round_: Device(each, {peer: t.key for peer, t in (given or {}).items()})
                for (round_, given), each in zip(request.tunnels.items(), found, strict=False)
            }
            own.learn_devices(devices, self.facts)
            own.is_pending &= None in request.tunnels.values()
            for name, peer in self._peers.items():
                seen = (d.found.sources.get(d.keys.get(name, b"")) for d in devices.values())
                sources = tuple(each for each in seen if each) if peer.is_witness else ()
                if sources != peer.sources:
                    peer.sources = sources
                    self.agenda.note([name])
        own.step_keys(self.facts, self.applied.moved, now)

    def tcp_path_found(self, asked: effects.FindTcpPath, path: TcpPath | None, now: float) -> None:
        """Takes gossip's answer. Each one counts at once, because a path may have ended with it."""
        self.is_stale |= self._tcp.found(asked, path, now)

    def probe_sent(self, kind: ProbeKind, token: int, now: float) -> None:
        """Takes the time at which a probe leaves."""
        self._probers[kind].sent(token, now)

    def probe_answered(self, kind: ProbeKind, token: int, now: float) -> None:
        """Takes the answer to a probe."""
        prober = self._probers[kind]
        changes, peer = prober.changes, prober.addressee(token)
        if peer is not None and self._lacks_encrypted_probe(peer):
            self.is_stale = True
            self.agenda.note([peer])
        prober.answered(token, now)
        self.is_stale |= prober.changes != changes

    def hint_mtu(self, address: Prefix, mtu: int, now: float) -> bool:
        """Takes an ICMP error about a VXLAN packet to this underlay address. Returns whether it
        contradicts the MTU in use."""
        if self._plain_ends is None:
            plain = ((n, path.hop) for n, path in self.wanted.paths.items() if path.stage.is_plain)
            self._plain_ends = {hop.address: name for name, hop in plain if hop}
        peer = self._plain_ends.get(address)
        return peer is not None and self._hint(peer, mtu - TUNNEL_OVERHEAD[address.family], now)

    def port_probe_received(self, datagram: Datagram, now: float) -> None:
        """Takes an answer, or answers a question."""
        if datagram.is_answer and self._trials:
            self._trials.answered(datagram)
            return
        self._send_port_probe(datagram._replace(is_answer=True))
        places = [each.found.places.values() for each in self.own.devices.values()]
        moved = Place(datagram.address.to_bytes(), SPARE_PORT)
        if datagram.port == SPARE_PORT and any(moved not in each for each in places):
            # The kernel does not tell when WireGuard follows the peer to that port.
            self.is_stale |= now >= self._busy_until
            self._busy_until = now + _MOVE_S

    def tick(self, now: float) -> None:
        """Sends the probes that are due. All answers that have arrived come first."""
        for kind, prober in self._probers.items():
            changes = prober.changes
            self._effects += [effects.SendProbe(kind, probe) for probe in prober.due(now)]
            self.is_stale |= prober.changes != changes
        if self._trials:
            findings = self._trials.findings()
            for question in self._trials.due(now):
                self._send_port_probe(question)
            self.is_stale |= self._trials.findings() != findings
        if now < self._poll_at:
            return
        if self._request is None or self._is_arranging or self.is_stale:
            self._poll_soon()
        else:
            # The answer brings the next decision.
            self._is_arranging, self._poll_at = True, now + _IDLE_S
            self._effects.append(self._request)

    def decide(self, now: float, unix_ms: int) -> None:
        """Takes all steps that the inputs allow. A new mode changes the facts, so `learn` and
        `decide` must be repeated while the machine `is_stale`."""
        facts, own, paths = self.facts, self.own, self.wanted.paths
        self.is_stale, self._reach_until, self._plain_ends = False, -inf, None
        # Only a step out of `permissive` depends on what the kernel does.
        if facts.knows_mesh and own.mode in (Mode.OFF, Mode.ON, self.applied.stored.mode):
            own.step_mode(facts, unix_ms, sends_clear=self.sends_clear or facts.has_flow_cache)
        if own.lacks_secret:
            own.forget_keys()
        if own.mode is not Mode.OFF and not own.has_wireguard and now >= self._ask_at:
            self._ask_at = inf
            self._effects.append(effects.FindWireGuard())
        is_busy = own.progress.is_changing or (own.failure is not None and own.mode is not Mode.OFF)
        if facts.options is None or facts.peers is None:
            self.verdicts = {}
            self.agenda.note_all()
            for each in (*self._probers.values(), self._trials):
                if each:
                    each.follow({}, now)
        else:
            # While a peer is `on` and is to stay so, no relayed packet may leave as plaintext.
            is_strict = (own.choice is None or own.choice.mode is Mode.ON) and Mode.ON in [
                endpoint.offer.mode for endpoint in facts.endpoints.values()
            ]
            visit = self._begin_visit(facts.options, now, is_strict=is_strict)
            paths = self._decide_paths(facts.options, visit, now, is_strict=is_strict)
            self._take_hints_of_peers(facts.options.name, now)
            self._choose_ports(visit, paths, now)
            self._note_sessions(visit)
            name = facts.options.name
            found = Situation(name, facts.present, self.verdicts, self._routes, self._ports)
            self._effects += self._tcp.ask(own, found, now)
            self._poll_at = min(self._poll_at, self._tcp.retry_at)
            is_busy |= self._tcp.is_busy | self._await_sessions(now)
        # Without options there is no plan that could make a device.
        before, devices = self.wanted, own.names if facts.options else self.applied.devices
        self.wanted = Decision(own.stored, devices, own.is_sleeve, own.is_pending, own.moved, paths)
        if self.wanted != before:
            self._effects.append(effects.Replan())
        self._arrange_devices()
        is_busy |= bool(self._ports.reopened) or now < self._busy_until
        idle_s = _IDLE_S if own.mode is not Mode.OFF else max(_IDLE_S, len(paths) * _PER_PEER_S)
        self._poll_at = min(self._poll_at, now + (_BUSY_S if is_busy else idle_s))

    # Outputs

    def take_effects(self) -> list[effects.Effect]:
        """What the driver must do now."""
        taken, self._effects = self._effects, []
        return taken

    def next_deadline(self) -> float:
        """When `tick` has work again."""
        times = (each.next_at() for each in (*self._probers.values(), self._trials) if each)
        return min([self._poll_at, *(at for at in times if at is not None)])

    def snapshot(self) -> Snapshot:
        """The present state. It copies nothing, so it costs the same with any number of peers."""
        own = self.own
        return Snapshot(
            self.facts,
            self.wanted,
            self.applied,
            self.verdicts,
            self.owners,
            own.stored,
            own.chosen,
            own.progress,
            own.is_pending,
        )

    def faults(self, now: float) -> list[tuple[str, bool]]:
        """Why the node does not encrypt as it should, and whether that stops its pods."""
        paths = self.wanted.paths if self.own.mode is not Mode.OFF else {}
        is_in_use = any(path.stage.is_encrypted for path in paths.values())
        return list(self.own.faults(self.facts, now, is_in_use=is_in_use))

    @property
    def gets_key(self) -> bool:
        """Whether the node has a key, or nothing keeps it from getting one."""
        own = self.own
        is_hindered = own.failure is not None or own.lacks_secret
        return own.mode is not Mode.OFF and bool(own.names) and not is_hindered

    @property
    def sends_clear(self) -> bool:
        """Whether the FDB may send plaintext to a peer that is not trusted."""
        applied, names = self.applied.paths, (peer.name for peer in self.facts.peers or ())
        return self.applied.stored.mode is not Mode.ON and not all(
            name in applied and applied[name].stage.is_protected for name in names
        )

    def offer(self) -> Offer:
        """What this node publishes about encryption. It names a peer as trusted only after the
        kernel accepts its plaintext."""
        own, mode, consent = self.own, self.applied.stored.mode, NO_CONSENT
        if self.subnets and mode is not Mode.OFF:
            both = {name: (peer.trust, peer.applied_trust) for name, peer in self._peers.items()}
            named = (name for name, pair in both.items() if all(t and t.accepts for t in pair))
            is_used = any(Trust.CLEAR in pair for pair in both.values())
            consent = Consent(self.subnets, trust.pack(named), is_used)
        next_key = own.device(own.progress.round + 1).found.key
        ids = tuple(secret.id for secret in own.secrets or ())
        return Offer(mode, own.key, next_key, own.progress_with(self.applied.moved), ids, consent)

    def reach(self, now: float) -> Reach | None:
        """What this node publishes about its tunnels. None: too little is known yet."""
        if not self._probers or self.facts.options is None or self.facts.peers is None:
            return None
        if self.is_stale or now > self._reach_until:
            if self.is_stale and any(peer.name not in self._peers for peer in self.facts.peers):
                return None
            ends = {name: self._peers[name].present_until for name in self._absent}
            present = self._peers.keys() - (name for name, end in ends.items() if end < now)
            self._reach = path_choice.own_reach(self.verdicts, present)
            self._reach_until = min((end for end in ends.values() if end >= now), default=inf)
        return self._reach

    def quality(self, peer: PeerName) -> Quality:
        """The latest measurements of the direct path to a peer, or of its tunnel if that is up."""
        verdict, kinds = self.verdicts.get(peer, _UNKNOWN), []
        if self._routes.get(peer, _TUNNEL).kind is PathKind.DIRECT:
            kinds = [ProbeKind.DIRECT]
        elif verdict.state is State.UP:
            kinds = [ProbeKind.POD] if verdict.is_by_pod else [*probes.OF_TUNNELS]
        found = (self._probers[kind].quality(peer) for kind in kinds if kind in self._probers)
        return max(found, key=lambda each: each.passed_at, default=Quality())

    # The steps of a decision

    def _begin_visit(self, options: Options, now: float, *, is_strict: bool) -> Visit:
        facts, agenda = self.facts, self.agenda
        for prober in self._probers.values():
            agenda.note(prober.take_changed())
        names = agenda.take(facts, self.own, (is_strict, self._ports), now)
        if names is None or agenda.has_news:
            self._claimed = claims.claimants(options.name, agenda.peers.values())
            # Of several peers with one overlay address, only the first is probed there.
            rivals = self._visit(None if names is None else names | self._without_link_local)
            before, ends = self._probed, probe_ends(options, rivals.peers.values(), facts.endpoints)
            self._probed = rivals.merged(before, ends)
            self._without_link_local = {
                p for p in rivals.peers if p not in ends or ends[p][1].family is Family.IPV4
            }
            if names is not None:
                names.update(changed(before, self._probed), *self._claimed.values())
        return self._visit(names)

    def _visit(self, names: set[PeerName] | None) -> Visit:
        return Visit(dict(self.agenda.peers) if names is None else self._in_order(names), names)

    def _in_order(self, names: Collection[PeerName]) -> dict[PeerName, Peer]:
        peers = self.agenda.peers
        return {name: peers[name] for name in sorted(names) if name in peers}

    def _decide_paths(
        self, options: Options, visit: Visit, now: float, *, is_strict: bool
    ) -> dict[PeerName, PeerPath]:
        facts, own, before = self.facts, self.own, self.wanted.paths
        verdicts, routes = self.verdicts, self._routes
        self._remember(options, visit, now)
        if self._probers:
            probed = {name: end for name in visit.peers if (end := self._probed.get(name))}
            targets = probes.targets(facts, options, visit.peers.values(), probed)
            self._choose_routes(options, visit, targets, now)
        self._settle_claims()
        self._note_relays(visit)
        for name, peer in visit.peers.items():
            memory = self._peers[name]
            was = memory.trust, memory.stage, verdicts.get(name), routes.get(name)
            memory.trust = self._trust(options, peer, now, is_relay=name in self._used_relays)
            memory.stage = self._stage(name)
            verdict, route = self.verdicts.get(name), self._routes.get(name)
            # Each of these results is an input of the next decision, too.
            has_moved = was != (memory.trust, memory.stage, verdict, route)
            has_fault = (verdict and path_choice.is_bad(verdict)) or (route and route.via)
            if has_moved or has_fault or memory.pause:
                self.agenda.note([name])
        endpoints = {name: facts.endpoints[name] for name in visit.peers if name in facts.endpoints}
        vteps = wireguard.overlay_ends(endpoints, facts.rings or {}) if own.names else {}
        paths = {}
        for name, peer in visit.peers.items():
            memory = self._peers[name]
            at = memory.stage
            is_mutual = memory.trust is not None and memory.trust.is_mutual
            is_inside = at.is_encrypted and name in vteps
            path = PeerPath(
                peer.underlay,
                tunnels.ends(options, peer, self.owners),
                self._routes.get(name, _TUNNEL),
                at,
                self._wireguard(name, vteps[name]) if is_inside else None,
                on_fallback_port=name in self._ports.spare and at in (Stage.LISTEN, Stage.TRY),
                reopened=tuple(a for a in peer.underlay if a in self._ports.reopened),
                probe=self._probed.get(name),
                allows_transit=not is_mutual
                and (at.is_encrypted or (at.is_plain and not is_strict)),
                trust=memory.trust,
                accepts_direct=bool(facts.direct_link(peer)),
                has_tunnel=path_choice.has_tunnel(self._routes.get(name), self.verdicts.get(name)),
            )
            paths[name] = replace(path, health=self._health(options, name, path))
        merged = visit.merged(before, paths)
        has_order = visit.names is None or not self.agenda.has_news
        return merged if has_order else {name: merged[name] for name in self.agenda.peers}

    def _remember(self, options: Options, visit: Visit, now: float) -> None:
        """A new peer begins where the kernel of the last process left it."""
        found, visited = self._inherited, {}
        for name, peer in visit.peers.items():
            if (memory := self._peers.get(name)) is None:
                at, trusted = found.take(peer)
                memory = _Memory(at, trusted, trusted)
            until = min(memory.present_until, now + _ABSENCE_S)
            memory.present_until = inf if name in self.facts.present else until
            visited[name] = memory
        self._peers = visit.merged(self._peers, visited)
        self._absent = visit.others(self._absent) | (visited.keys() - self.facts.present)
        if self.facts.rings is not None and (kernel := found.take_kernel()):
            peers = self.agenda.peers.values()
            judged = (p for p, v in self.verdicts.items() if v.state is not State.UNKNOWN)
            routes = adopt(options.name, kernel.routes, peers, self.facts.rings)
            self._routes = routes | {name: self._routes.get(name, _TUNNEL) for name in judged}
            spare = self._ports.spare.union(tunnels.on_spare_port(kernel.fdb, peers))
            self._ports = replace(self._ports, spare=spare)

    def _choose_routes(
        self, options: Options, visit: Visit, targets: probes.Targets, now: float
    ) -> None:
        facts, before = self.facts, self.verdicts
        present = {name for name in visit.peers if now <= self._peers[name].present_until}

        def probe(kind: ProbeKind) -> dict[PeerName, Verdict]:
            if kind not in self._probers:
                return {}
            self._probers[kind].follow(targets[kind], now, visit.names)
            is_tunnel = kind in probes.OF_TUNNELS or kind is ProbeKind.POD
            self._probers[kind].watch(facts.watched if is_tunnel else (), now)
            return self._probers[kind].verdicts(visit.peers)

        first, doubted = {}, {}
        for kind in probes.OF_TUNNELS:
            for name, verdict in probe(kind).items():
                first[name] = verdict
                if name in present and (verdict.is_in_doubt or verdict.state is State.DOWN):
                    doubted[name] = targets[kind][name]
        self.agenda.note(doubted)
        targets[ProbeKind.POD] = probes.pod_targets(facts, options, doubted)
        pod = probe(ProbeKind.POD)
        verdicts = {p: probes.joined(v, pod.get(p), before.get(p)) for p, v in first.items()}
        self.verdicts = visit.merged(before, verdicts)
        if any(v.state is not before.get(p, _UNKNOWN).state for p, v in verdicts.items()):
            self._request = None
        links, protocols = targets[ProbeKind.DIRECT], list(map(probe, probes.OF_PROTOCOLS))
        direct = {
            p: Direct(links[p].link, probes.of_direct(v, (o[p] for o in protocols if o)), v)
            for p, v in probe(ProbeKind.DIRECT).items()
        }
        relays = self._relays() if any(map(path_choice.is_bad, verdicts.values())) else {}
        routes = path_choice.choose(
            options.name, self.verdicts, relays, present, self._routes, direct, verdicts
        )
        self._routes = visit.merged(self._routes, routes)

    def _take_hints_of_peers(self, own: PeerName, now: float) -> None:
        """An answer is as large as its probe, so both ends of a tunnel find the same MTU. But ICMP
        may tell only one of them."""
        before, self._hinting = self._hinting, self.facts.reaches
        for name in sorted(changed(before, self._hinting) & self._hinting.keys()):
            if size := self._hinting[name].exceptions.get(own):
                self._hint(name, size, now)

    def _hint(self, peer: PeerName, size: int, now: float) -> bool:
        probers = (self._probers[kind] for kind in probes.OF_TUNNELS if kind in self._probers)
        return any(prober.hint(peer, size, now) for prober in probers)

    def _settle_claims(self) -> None:
        paths = self.wanted.paths if self._claimed else {}
        held = {a: name for name, path in paths.items() for a in path.underlay} | {**self.owners}
        self.owners = claims.settle(self._claimed, self.verdicts, self.facts.present, held)
        for names in self._claimed.values():
            self.agenda.note(names)

    def _note_relays(self, visit: Visit) -> None:
        """A relay is not trusted. So the rest of the decision also visits the peers that have
        become one, or are none any more."""
        routes = (self._routes.get(name, _TUNNEL) for name in visit.peers)
        before, self._used_relays = self._used_relays, {r.via for r in routes if r.via}
        if visit.names is not None and (more := before ^ self._used_relays):
            visit.names |= more
            visit.peers = self._in_order(visit.names)

    def _relays(self) -> Mapping[PeerName, Reach]:
        """If this node sends no plaintext, its relays must not do so either."""
        facts = self.facts
        told = {p: e.offer.consent for p, e in facts.endpoints.items() if e.offer.consent.packed}
        mutual = {name for name, peer in self._peers.items() if peer.trust and peer.trust.is_mutual}
        reaches = path_choice.encrypted_relays(facts.reaches, self.verdicts, told, mutual)
        is_on = self.own.mode is Mode.ON
        return {p: reach for p, reach in reaches.items() if not (is_on and facts.sends_clear(p))}

    def _trust(self, options: Options, peer: Peer, now: float, *, is_relay: bool) -> Trust | None:
        if not self.subnets or self.own.mode is Mode.OFF:
            return None
        memory, consent = self._peers[peer.name], self.facts.offer(peer.name).consent
        # The rules accept all addresses of a trusted peer.
        owns_all = self._owned(options, peer) == peer.underlay
        if self.own.is_pending:
            # Trust can end, but not begin. A missing document ends none: gossip may have lost it.
            agrees = peer.name not in self.facts.endpoints or consent.accepts(options.name)
            stays = agrees and owns_all and trust.covers(self.subnets, peer.underlay)
            return memory.trust if stays else None
        is_down = self.verdicts.get(peer.name, _UNKNOWN).state is State.DOWN
        if memory.trust in (None, Trust.OUTSIDE, Trust.ONE_SIDED):
            # A changed option explains the last failure.
            memory.pause = None
        elif is_down and memory.trust is Trust.CLEAR:
            memory.pause = trust.pause_after(memory.pause, now)
        is_paused = memory.pause is not None and now < memory.pause.until
        return trust.judge(
            trust.Side(options.name, self.facts.underlay, Consent(self.subnets)),
            trust.Side(peer.name, peer.underlay, consent),
            trust.Evidence(memory.sources if owns_all else (), is_down, is_relay, is_paused),
            memory.applied_trust or Trust.OUTSIDE,
        )

    def _stage(self, name: PeerName) -> Stage:
        own, before, endpoint = self.own, self._peers[name].stage, self.facts.endpoints.get(name)
        if self._peers[name].trust is Trust.CLEAR:
            return Stage.TRUSTED
        if own.is_pending and own.mode is not Mode.ON:
            return Stage.SEND if before.is_protected else before
        was_plain = own.mode is Mode.OFF and self._inherited.withheld_nothing
        if before is Stage.WAIT and (own.secrets == () or (was_plain and self.facts.knows_mesh)):
            before = Stage.LISTEN
        if endpoint and is_outdated(endpoint.offer, endpoint.choice, own.choice):
            endpoint = None
        offer, is_answered = endpoint.offer if endpoint else None, own.has_session(name)
        after = stage(own.mode, offer, before, has_device=bool(own.key), is_answered=is_answered)
        # A relayed peer may never answer. Its idle tunnel must not keep the cluster from `on`.
        is_idle = own.chosen is Mode.ON and self._routes.get(name, _TUNNEL).via is not None
        return Stage.SEND if after is Stage.TRY and is_idle else after

    def _wireguard(self, name: PeerName, vteps: tuple[Prefix, ...]) -> WireGuard:
        own, round_ = self.own, self.own.round_of(name)
        found, keys = own.device(round_)
        key = keys.get(name, b"")
        return WireGuard(
            naming.wireguard(round_),
            vteps,
            own.is_sleeve,
            has_headers=bool(key) and key not in found.without_headers,
            endpoint=found.places.get(key),
            is_tcp=own.takes_tcp(name),
        )

    def _health(self, options: Options, name: PeerName, path: PeerPath) -> Health:
        memory, route = self._peers[name], path.route
        verdict = self.verdicts.get(name, _UNKNOWN)
        is_trusted = route.via is None and Trust.CLEAR in (memory.trust, memory.applied_trust)
        reason = self._why_not_encrypted(name, route.via)
        state, cause = path_state(
            path,
            verdict,
            has_ipv6=any(universe.family is Family.IPV6 for universe in options.universes),
            is_unproven=self._lacks_encrypted_probe(route.via or name),
        )
        return Health(
            *self.facts.refusals.judge(name, state, cause),
            mtu=0 if path.kind is PathKind.NONE else route.mtu or verdict.limit or options.mtu,
            is_narrowed=0 < route.mtu < (verdict.limit or inf),
            is_encrypted=reason is None,
            is_trusted=is_trusted,
            not_encrypted=None if is_trusted or self.own.mode is Mode.OFF else reason,
        )

    def _why_not_encrypted(self, name: PeerName, via: PeerName | None) -> Reason | None:
        facts, own = self.facts, self.own
        if not own.key or facts.has_flow_cache:
            return Reason.FAST_PATH if own.key else Reason.NO_OWN_KEY
        if self._is_encrypted(via or name):
            return Reason.RELAY if via and facts.sends_clear(via) else None
        if via or name not in facts.present:
            return Reason.NO_RELAY if via else Reason.ABSENT
        offer = facts.offer(name) if name in facts.endpoints else None
        has_secret = offer is not None and own.secret_with(offer) is not None
        return why_not_with_peer(offer, has_secret=has_secret, has_session=own.has_session(name))

    def _choose_ports(self, visit: Visit, paths: Mapping[PeerName, PeerPath], now: float) -> None:
        if self._trials is None:
            return
        found = {}
        for name in visit.peers:
            verdict, is_present = self.verdicts.get(name, _UNKNOWN), name in self.facts.present
            if way := port_ways.way(name, paths[name], verdict, self.own, is_present=is_present):
                found[name] = way
        ways = self._ways = visit.merged(self._ways, found)
        self._trials.follow({name: way.aim for name, way in ways.items()}, now)
        spare = frozenset(name for name in self._ports.spare if name in paths)
        ports = self._chooser.choose(ways, self._trials.findings(), spare, now)
        self.is_stale |= ports != self._ports
        self._ports = ports

    def _note_sessions(self, visit: Visit) -> None:
        facts, own = self.facts, self.own
        stages = [(name, self._peers[name].stage) for name in visit.peers]
        self._awaited = visit.others(self._awaited) | {
            name
            for name, at in stages
            if at.is_encrypted and name in facts.present and not own.has_session(name)
            if name not in facts.endpoints or facts.offer(name).key
        }
        silent = {name for name, at in stages if at is Stage.TRY or self._is_silent(name)}
        self._silent = visit.others(self._silent) | silent

    def _await_sessions(self, now: float) -> bool:
        """Returns whether a peer should answer through WireGuard, and does not."""
        facts, own, awaits = self.facts, self.own, bool(self._awaited)
        if facts.knows_mesh:
            self._open_at = min(self._open_at, now + _OPEN_S)
            lacks_key = own.mode is not Mode.OFF and not own.lacks_secret and not own.key
            self.is_open |= not (awaits or lacks_key) or now >= self._open_at
        return awaits or bool(self._silent)

    def _arrange_devices(self) -> None:
        own, options = self.own, self.facts.options
        exist = own.names and own.names == self.applied.devices
        # Until the secrets are known, the peers keep their keys and this node publishes none.
        if self._is_arranging or not (exist and options) or own.secrets is None or own.lacks_secret:
            return
        request = effects.ArrangeDevices(
            {r: self._tunnels(options, r) for r in own.progress.rounds}
        )
        if request != self._request:
            self._request, self._is_arranging = request, True
            self._effects.append(request)
            for name, peer in self._peers.items():
                is_up = self.verdicts.get(name, _UNKNOWN).state is State.UP
                peer.is_witness = is_up or (peer.trust is not None and peer.trust.accepts)

    def _tunnels(self, options: Options, round_: int) -> dict[PeerName, wireguard.Tunnel] | None:
        facts, made = self.facts, {}
        if facts.rings is None or not facts.knows_mesh:
            return None
        blocks, outside = blocks_by_owner(facts.rings), facts.outside()
        for peer in facts.peers or ():
            name, offer = peer.name, facts.offer(peer.name)
            aim = self._ports.blocked.get(name)
            if (key := offer.key_of(round_)) and (owned := self._owned(options, peer)):
                made[name] = wireguard.Tunnel(
                    key,
                    owned,
                    tuple(blocks.get(name, ())),
                    waits=options.name > name,
                    is_silent=self._is_silent(name),
                    tcp=self._tcp.path(name, round_),
                    secret=self.own.secret_with(offer),
                    blocked=Place(aim.address.to_bytes(), aim.port) if aim else None,
                    outside=outside.get(name, ()),
                    is_behind_nat=peer.is_behind_nat,
                )
        return made

    def _poll_soon(self) -> None:
        self._request, self._poll_at, self.is_stale = None, inf, True

    def _send_port_probe(self, datagram: Datagram) -> None:
        if self.facts.options:
            source = tunnels.source(self.facts.options, datagram.address.family)
            self._effects.append(effects.SendPortProbe(datagram, source))

    def _owned(self, options: Options, peer: Peer) -> tuple[Prefix, ...]:
        """A peer could claim the address of a pod or of another peer, and get its packets."""
        own = (a for a in peer.underlay if self.owners.get(a, peer.name) == peer.name)
        return tuple(a for a in own if not trust.covers(options.universes, [a]))

    def _is_encrypted(self, name: PeerName) -> bool:
        """The kernel leads the tunnel into WireGuard, will go on so, and the peer answers there."""
        peer = self._peers.get(name)
        is_inside = peer and peer.stage.is_encrypted and peer.encrypted_since is not None
        return bool(is_inside) and self.own.has_session(name)

    def _is_silent(self, name: PeerName) -> bool:
        return self.verdicts.get(name, _UNKNOWN).is_silent and self._is_encrypted(name)

    def _lacks_encrypted_probe(self, name: PeerName) -> bool:
        """The tunnel is inside WireGuard, but all answered probes are older than that."""
        since = self._peers[name].encrypted_since if name in self._peers else None
        return since is not None and self.quality(name).passed_at < since
