"""A node among peers that come, go, change and fail at random. A seed gives the whole history."""

import random
from contextlib import suppress
from dataclasses import replace

from services.router.tests.router_world import SECRET
from services.router.tests.worlds import V4, V6
from weave_model.errors import Conflict, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming, trust
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import Progress
from weave_router.core.paths import effects
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.planner.underlay_search import Place, TcpPath
from weave_router.core.rules.closed_ports import ALL_PORTS
from weave_router.core.settings import Settings
from weave_router.core.underlay import Underlay, Uplink
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node
from weave_router.testing.wireguard import FakeWireguard

OWN, *NAMES = (PeerName(b"\x02" + number.to_bytes(5)) for number in (4, 1, 2, 3, 5, 6, 7))
_SUBNETS = (Prefix.parse("10.99.0.0/24"), Prefix.parse("fd99::/64"))
_STEP_S = 0.5


def underlay(name):
    return Prefix.parse(f"10.99.0.{name[-1]}"), Prefix.parse(f"fd99::{name[-1]}")


def block(universe, name):
    size = universe.size // 16
    return Prefix(universe.family, universe.address + name[-1] * size, universe.length + 4)


class ChangingCluster:
    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.now = 0.0
        self.mode = [Mode.OFF, Mode.ON, Mode.PERMISSIVE][seed % 3]
        self.universes = rng.choice([(V4,), (V4,), (V4, V6), (V6,)])
        self.subnets = _SUBNETS if self.mode is not Mode.OFF and seed % 2 else ()
        self.paths = PeerPaths(self.mode, self.subnets, random.Random(seed))
        settings = Settings(
            ipalloc_range=self.universes,
            direct=self.mode is Mode.OFF and not seed % 2,
            trusted_subnets=self.subnets,
        )
        own = OwnPeer(OWN, underlay(OWN), self._overlay(OWN))
        self.node = Node(settings, own, paths=self.paths)
        uplinks = (Uplink(a, "eth0", 1500, n) for a, n in zip(underlay(OWN), (24, 64), strict=True))
        self.node.host.underlay = Underlay(tuple(uplinks))
        self.node.mesh.learn_secrets((SECRET,))
        self.wireguard = FakeWireguard(answering=set(NAMES), is_process=rng.random() < 0.5)
        self.peers, self.endpoints, self.reaches, self.absent = {}, {}, {}, set()
        self.owners = {(u, name): name for u in self.universes for name in (OWN, *NAMES)}
        # Kinds of probes and peers that get no answer, and the largest packet to each peer.
        self.silent, self.mtus, self.open_ports = set(), {}, set()
        self._is_applied = True
        for name in NAMES[:4]:
            self._join(name)
        self.paths.start_probes(ProbeKind)
        self.paths.start_port_probes()

    def decisions(self, changes):
        """Yields the effects after each decision."""
        choices = [self._join, self._join, self._leave, self._move, self._publish, self._tell_reach]
        choices += [self._cut, self._cut, self._heal, self._narrow, self._vanish, self._give]
        choices += [self._shake_device, self._shake_device, self._rare]
        for _ in range(changes):
            self._tell()
            for _ in range(self.rng.choice([1, 1, 4, 20, 40])):
                yield from self._step()
            self.rng.choice(choices)(self.rng.choice(NAMES))

    def _tell(self):
        mesh = self.node.mesh
        mesh.learn_peers(self.peers.values())
        mesh.learn_present(self.peers.keys() - self.absent)
        mesh.learn_reaches(dict(self.reaches))
        self.node.learn_endpoints(self.endpoints)
        rings = {}
        for universe in self.universes:
            owners = ((name, self.owners[universe, name]) for name in sorted((OWN, *NAMES)))
            blocks = (OwnedBlock(block(universe, name), owner) for name, owner in owners if owner)
            rings[universe.family] = RingView(universe, tuple(blocks))
        mesh.learn_rings(rings)

    def _step(self):
        paths = self.paths
        self.now += _STEP_S
        if not self._is_applied and self.rng.random() < 0.7:
            self._is_applied = True
            paths.kernel_applied(paths.wanted, self.now)
        paths.tick(self.now)
        for _ in range(20):
            for effect in paths.take_effects():
                self._perform(effect)
            paths.learn(self.node.facts())
            if not paths.is_stale:
                return
            paths.decide(self.now, int(self.now * 1000))
            yield list(paths._effects)

    def _perform(self, effect):
        paths, now = self.paths, self.now
        match effect:
            case effects.Replan():
                self._is_applied = False
            case effects.SendProbe(kind, probe) if (kind, probe.peer) not in self.silent:
                if probe.size <= self.mtus.get(probe.peer, probe.size):
                    paths.probe_answered(kind, probe.token, now)
            case effects.SendPortProbe(datagram) if datagram.port in self.open_ports:
                paths.port_probe_received(datagram._replace(is_answer=True), now)
            case effects.FindWireGuard():
                paths.wireguard_found(now, is_there=True)
            case effects.ArrangeDevices(given):
                arrange = self.wireguard.arrange
                found = [arrange(naming.wireguard(r), given[r].values()) for r in given]
                paths.devices_arranged(effect, found, "", now)
            case effects.FindTcpPath():
                paths.tcp_path_found(effect, TcpPath(40000), now)

    def _overlay(self, name):
        return tuple(Prefix.host(u.family, block(u, name).address + 1) for u in self.universes)

    def _join(self, name):
        self.peers[name] = Peer(name, underlay(name)[: self.rng.randint(1, 2)])
        self.absent.discard(name)
        self.reaches[name] = Reach()
        consent = trust.Consent(self.subnets, OWN) if self.subnets else trust.NO_CONSENT
        key = b"" if self.mode is Mode.OFF else name
        offer = Offer(self.mode, key, secret_ids=(SECRET.id,), consent=consent)
        self.endpoints[name] = Endpoint(
            self._overlay(name), 1390, True, offer=offer, sends_clear=not key
        )

    def _leave(self, name):
        for each in (self.peers, self.endpoints, self.reaches):
            each.pop(name, None)
        if self.rng.random() < 0.7:
            self.owners |= {place: None for place, owner in self.owners.items() if owner == name}

    def _move(self, name):
        """It may claim the addresses of another peer."""
        self.peers[name] = Peer(name, underlay(self.rng.choice(NAMES))[:: self.rng.choice([1, -1])])

    def _publish(self, name):
        rng = self.rng
        if (was := self.endpoints.pop(name, None)) is None:
            return
        options = [
            {"mtu": rng.choice([1300, 1390])},
            {"has_ipv6": False},
            {"has_ipv6": False, "overlay": self._overlay(NAMES[0])},
            {"is_direct": False, "sends_clear": not was.sends_clear},
            {"offer": replace(was.offer, mode=rng.choice(list(Mode)), key=rng.choice([b"", name]))},
            {"offer": replace(was.offer, consent=trust.NO_CONSENT)},
        ]
        if rng.random() < 0.9:
            self.endpoints[name] = replace(was, **rng.choice(options))

    def _tell_reach(self, name):
        self.reaches[name] = Reach(
            dict.fromkeys(self.rng.sample(NAMES, 3), self.rng.choice([0, 1300])),
            gateways={
                each: Prefix.parse(f"203.0.113.{self.rng.randint(1, 4)}")
                for each in self.rng.sample([OWN, *NAMES], self.rng.choice([0, 0, 4]))
            },
        )

    def _cut(self, name):
        kinds = self.rng.choice([list(ProbeKind), self.rng.sample(list(ProbeKind), 3)])
        self.silent |= {(kind, name) for kind in kinds}

    def _heal(self, _):
        self.silent, self.mtus, self.absent = set(), {}, set()

    def _narrow(self, name):
        self.mtus[name] = self.rng.choice([500, 1320])

    def _vanish(self, name):
        self.absent ^= {name}
        self.node.mesh.learn_links(self.node.mesh.linked ^ {name}, has_external=False)

    def _give(self, name):
        self.owners[self.rng.choice(self.universes), name] = self.rng.choice([name, *NAMES, OWN])

    def _shake_device(self, name):
        device = self.wireguard
        match self.rng.randrange(5):
            case 0:
                device.answering ^= {name}
            case 1:
                device.behind_tcp ^= {name}
            case 2:
                device.gateways[name] = Prefix.parse("203.0.113.1")
            case 3:
                device.places[name] = Place(
                    underlay(name)[0].to_bytes(), self.rng.choice([6783, 6785])
                )
            case _:
                self.open_ports = set(self.rng.sample(sorted(ALL_PORTS), 2))

    def _rare(self, name):
        with suppress(Conflict, NotReady):
            match self.rng.randrange(4):
                case 0:
                    self.paths.choose_mode(self.rng.choice(list(Mode)), int(self.now * 1000))
                case 1 if was := self.endpoints.get(name):
                    offer = replace(was.offer, next_key=name, progress=Progress(0, True))
                    self.endpoints[name] = replace(was, offer=offer)
                case 2:
                    self.node.mesh.watch([name])
                case _:
                    self.wireguard.without_headers ^= {naming.wireguard(0)}
