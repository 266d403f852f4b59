"""The state machine that decides each `PeerPath`. No I/O, no clock (docs/design/paths.md).

An input only notes what has happened, and sets `is_stale`. `decide` then takes all steps in one
order, so no part has to wake another one:

    mode -> verdicts of probes -> routes -> trust and stage of each peer -> ports -> TCP -> devices

Each step belongs to a part that owns its state, and reads only the parts that are made before it.
`decide` takes the steps only for the peers on its `Agenda`. All others keep their path.

`wanted` is the result, and `applied` is what the kernel follows. Other nodes drop plaintext and
remove keys because of this node's documents. So those tell only what is applied.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from math import inf

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.chosen_mode import StoredMode
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import Progress
from weave_router.core.paths import effects
from weave_router.core.paths.agenda import Agenda, Visit
from weave_router.core.paths.claims import Claims
from weave_router.core.paths.decision import Decision, Snapshot
from weave_router.core.paths.device_requests import DeviceRequests
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.fallback_port import FallbackPort
from weave_router.core.paths.nat import NatEvidence
from weave_router.core.paths.own_encryption import OwnEncryption
from weave_router.core.paths.path_adoption import Inheritance
from weave_router.core.paths.path_builder import Results, build_paths
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.peer_stages import PeerStages
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.paths.prober import Quality, Verdict
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.paths.probing import Probing
from weave_router.core.paths.routing import Routing
from weave_router.core.paths.tcp_needs import Situation
from weave_router.core.planner import tunnels, wireguard
from weave_router.core.planner.inputs import Options
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.core.state import KernelState
from weave_router.core.trust import NO_CONSENT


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
        self.is_stale = True
        self.agenda = Agenda()
        self._rng = rng or random.SystemRandom()
        self._effects: list[effects.Effect] = []
        self._inherited = Inheritance(KernelState(), ())
        self._probing, self._claims = Probing(), Claims()
        self._routing, self._ports = Routing(self._probing), FallbackPort(self._probing)
        self._stages = PeerStages(subnets, self._probing, self._routing, self._claims)
        self._nat = NatEvidence(self._probing, self._stages)
        self._devices = DeviceRequests(self._claims, self._stages, self._ports)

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
            own.is_pending = self._devices.is_open = True
        own.is_sleeve = any(link.is_tun for link in found.links)
        self.applied = Decision(own.stored, own.names if rounds else ())
        self._inherited = Inheritance(found, universes)
        self.agenda.note_all()

    def start_probes(self, kinds: Iterable[ProbeKind]) -> None:
        """The driver has sockets for these kinds."""
        self._probing.start(kinds, self._rng)
        self.is_stale = True
        self.agenda.note_all()

    def start_port_probes(self) -> None:
        """The driver has bound the fallback port."""
        self._ports.start(self._rng)
        self.is_stale = True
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
        self.agenda.note(self._stages.note_applied(decision.paths, now))

    def wireguard_found(self, now: float, *, is_there: bool) -> None:
        """Takes whether the kernel has WireGuard, or sleeve can do its work."""
        self._devices.wireguard_found(self.own, now, is_there=is_there)
        self.is_stale = True

    def devices_arranged(
        self,
        request: effects.ArrangeDevices,
        found: Sequence[wireguard.Found],
        error: str,
        now: float,
    ) -> None:
        """Takes the state of the devices in their order, up to the one that had the `error`."""
        own, before, self.is_stale = self.own, self.own.failure, True
        devices = self._devices.arranged(own, request, found, error, now)
        if error and not before:
            # The device may be gone. It is tried again after the next plan has made it.
            self.applied = replace(self.applied, devices=())
            self._effects.append(effects.Replan())
            return
        if devices is not None:
            own.learn_devices(devices, self.facts)
            self.agenda.note(self._stages.note_sources(own))
        own.step_keys(self.facts, self.applied.moved, now)

    def tcp_path_found(self, asked: effects.FindTcpPath, path: TcpPath | None, now: float) -> None:
        """Takes gossip's answer. Each one counts at once, because a path may have ended with it."""
        self.is_stale |= self._devices.tcp.found(asked, path, now)

    def probe_sent(self, kind: ProbeKind, token: int, now: float) -> None:
        """Takes the time at which a probe leaves."""
        self._probing.probers[kind].sent(token, now)

    def probe_answered(self, kind: ProbeKind, token: int, now: float) -> None:
        """Takes the answer to a probe."""
        prober = self._probing.probers[kind]
        changes, peer = prober.changes, prober.addressee(token)
        if peer is not None and self._stages.lacks_encrypted_probe(peer):
            self.is_stale = True
            self.agenda.note([peer])
        prober.answered(token, now)
        self.is_stale |= prober.changes != changes

    def hint_mtu(self, address: Prefix, mtu: int, now: float) -> bool:
        """Takes an ICMP error about a VXLAN packet to this underlay address. Returns whether it
        contradicts the MTU in use."""
        return self._probing.hint_mtu(self.wanted.paths, address, mtu, now)

    def port_probe_received(self, datagram: Datagram, now: float) -> None:
        """Takes an answer, or answers a question."""
        if not self._ports.take_answer(datagram):
            self._send_port_probe(datagram._replace(is_answer=True))
            self.is_stale |= self._devices.expect_move(self.own, datagram, now)

    def tick(self, now: float) -> None:
        """Sends the probes that are due. All answers that have arrived come first."""
        changes = self._probing.changes
        self._effects += self._probing.due(now)
        questions, has_findings = self._ports.due(now)
        for question in questions:
            self._send_port_probe(question)
        self.is_stale |= has_findings or self._probing.changes != changes
        if now < self._devices.poll_at:
            return
        if not self.is_stale and (request := self._devices.poll(now)):
            # The answer brings the next decision.
            self._effects.append(request)
        else:
            self._poll_soon()

    def decide(self, now: float, unix_ms: int) -> None:
        """Takes all steps that the inputs allow. A new mode changes the facts, so `learn` and
        `decide` must be repeated while the machine `is_stale`."""
        facts, own, paths = self.facts, self.own, self.wanted.paths
        self.is_stale = False
        self._routing.forget_reach()
        # Only a step out of `permissive` depends on what the kernel does.
        if facts.knows_mesh and own.mode in (Mode.OFF, Mode.ON, self.applied.stored.mode):
            own.step_mode(facts, unix_ms, sends_clear=self.sends_clear or facts.has_flow_cache)
        if own.lacks_secret:
            own.forget_keys()
        self._effects += self._devices.ask_for_wireguard(own, now)
        if facts.options is None or facts.peers is None:
            self.agenda.note_all()
            self._probing.forget_peers(now)
            self._ports.forget_peers(now)
        else:
            visit = self._begin_visit(facts.options, now)
            self._choose_routes(visit)
            paths = self._decide_paths(visit)
            self._follow_paths(visit, paths)
            self.agenda.note(visit.again)
        # Without options there is no plan that could make a device.
        before, devices = self.wanted, own.names if facts.options else self.applied.devices
        self.wanted = Decision(own.stored, devices, own.is_sleeve, own.is_pending, own.moved, paths)
        if self.wanted != before:
            self._effects.append(effects.Replan())
        if request := self._devices.arrange(facts, own, self.applied):
            self._effects.append(request)
            self._stages.note_witnesses()
        self._devices.schedule_poll(own, len(paths), now)

    # Outputs

    def take_effects(self) -> list[effects.Effect]:
        """What the driver must do now."""
        taken, self._effects = self._effects, []
        return taken

    def next_deadline(self) -> float:
        """When `tick` has work again."""
        return min(self._devices.poll_at, self._probing.next_at(), self._ports.next_at())

    @property
    def verdicts(self) -> Mapping[PeerName, Verdict]:
        """What the probes say about each tunnel."""
        return self._probing.verdicts

    @property
    def owners(self) -> Mapping[Prefix, PeerName]:
        """The owners of the underlay addresses that several peers claim."""
        return self._claims.owners

    @property
    def is_open(self) -> bool:
        """Whether the first sessions were open, so that new pods reach the other nodes."""
        return self._devices.is_open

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
        """What this node publishes about encryption."""
        own, mode = self.own, self.applied.stored.mode
        consent = self._stages.consent() if self.subnets and mode is not Mode.OFF else NO_CONSENT
        next_key = own.device(own.progress.round + 1).found.key
        ids = tuple(secret.id for secret in own.secrets or ())
        return Offer(mode, own.key, next_key, own.progress_with(self.applied.moved), ids, consent)

    def reach(self, now: float) -> Reach | None:
        """What this node publishes about its tunnels. None: too little is known yet."""
        reach = self._routing.reach(self.facts, now, is_stale=self.is_stale)
        return reach and self._nat.added_to(reach, self.wanted.paths)

    def quality(self, peer: PeerName) -> Quality:
        """The latest measurements of the direct path to a peer, or of its tunnel if that is up."""
        return self._routing.quality(peer)

    # The steps of a decision

    def _begin_visit(self, options: Options, now: float) -> Visit:
        facts, own, agenda = self.facts, self.own, self.agenda
        for prober in self._probing.probers.values():
            agenda.note(prober.take_changed())
        is_strict = (own.choice is None or own.choice.mode is Mode.ON) and Mode.ON in [
            endpoint.offer.mode for endpoint in facts.endpoints.values()
        ]
        if self._nat.read_witnesses(facts, options.name):
            agenda.note_all()
        names = agenda.take(facts, own, (is_strict, self._ports.choice), now)
        visit = Visit(facts, options, own, now, is_strict, agenda.peers, names)
        if names is None or agenda.has_news:
            self._probing.find_ends(visit)
            self._claims.find(visit)
        return visit

    def _choose_routes(self, visit: Visit) -> None:
        probing, routing = self._probing, self._routing
        verdicts, routes = probing.verdicts, routing.routes
        self._stages.remember(visit, self._inherited)
        present = routing.note_presence(visit)
        if visit.facts.rings is not None and (kernel := self._inherited.take_kernel()):
            routing.adopt(visit, kernel)
            self._ports.adopt(visit, kernel)
        if probing.probers:
            direct = probing.judge(visit, present)
            if probing.has_new_state(visit, verdicts):
                self._devices.forget_request()
            routing.choose(visit, present, direct, self._stages.mutual)
        routing.note_relays(visit)
        # Each of these results is an input of the next decision, too.
        visit.repeat_changed(verdicts, probing.verdicts)
        visit.repeat_changed(routes, routing.routes)

    def _decide_paths(self, visit: Visit) -> dict[PeerName, PeerPath]:
        self._claims.decide(visit, self.verdicts, self.wanted.paths)
        self._stages.decide(visit, self._inherited)
        self._nat.observe(visit)
        found = Results(
            self._probing, self._routing, self._stages, self._nat, self.owners, self._ports.choice
        )
        paths = visit.merged(self.wanted.paths, build_paths(visit, found))
        has_order = visit.names is None or not self.agenda.has_news
        return paths if has_order else {name: paths[name] for name in visit.known}

    def _follow_paths(self, visit: Visit, paths: Mapping[PeerName, PeerPath]) -> None:
        self._probing.renew_hints(visit)
        self.is_stale |= self._ports.choose(visit, paths)
        name, routes, ports = visit.options.name, self._routing.routes, self._ports.choice
        found = Situation(name, visit.facts.present, self.verdicts, routes, ports)
        self._effects += self._devices.follow_sessions(visit, found)

    def _poll_soon(self) -> None:
        self._devices.forget_request()
        self._devices.poll_at, self.is_stale = inf, True

    def _send_port_probe(self, datagram: Datagram) -> None:
        if self.facts.options:
            source = tunnels.source(self.facts.options, datagram.address.family)
            self._effects.append(effects.SendPortProbe(datagram, source))
