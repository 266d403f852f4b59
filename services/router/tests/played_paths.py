"""One `PeerPaths` with a simulated clock. Tests say what its two peers answer."""

import random

from services.router.tests.router_world import SECRET
from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming
from weave_router.core.encryption import Mode, Offer
from weave_router.core.paths import effects
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.core.settings import Settings
from weave_router.core.underlay import Underlay, Uplink
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node
from weave_router.reconcile.path_report import PathReport
from weave_router.testing.wireguard import FakeWireguard

B, C = NAMES[1], NAMES[2]
OWN, AT_B, AT_C = (Prefix.parse(f"10.99.0.{number}") for number in (1, 2, 3))
OVERLAY = {B: Prefix.parse("10.40.0.1"), C: Prefix.parse("10.44.0.1")}
_BLOCKS = "10.32.0.0/13", "10.40.0.0/14", "10.44.0.0/14"
_STEP_S = 0.1


def encrypting(peer, mode=Mode.ON, *, sends_clear=False, **offer):
    """The document of a peer whose key is its name."""
    offer = Offer(mode, peer, secret_ids=(SECRET.id,), **offer)
    return Endpoint((OVERLAY[peer],), 1390, offer=offer, sends_clear=sends_clear)


class Rig:
    """Unless the mode is `off`, both peers have it, too, and answer through WireGuard."""

    def __init__(self, mode=Mode.OFF, *, subnets=(), name=SELF):
        self.now = 0.0
        self.paths = PeerPaths(mode, subnets, random.Random(1))
        own = OwnPeer(name, (OWN,), (Prefix.parse("10.32.0.1"),))
        settings = Settings(ipalloc_range=(V4,), direct=mode is Mode.OFF, trusted_subnets=subnets)
        self.node = Node(settings, own, paths=self.paths)
        self.node.host.underlay = Underlay((Uplink(OWN, "eth0", 1500, 24),))
        self.report = PathReport(self.node)
        self.wireguard = FakeWireguard(answering={B, C})
        # Kinds of probes and peers that get no answer, and the ports at which all peers answer.
        self.silent, self.open_ports = set(), set()
        # gossip's answer for each peer. For others it never answers.
        self.tcp = dict.fromkeys((B, C), TcpPath(40000))
        self.effects = []
        blocks = tuple(map(OwnedBlock, map(Prefix.parse, _BLOCKS), (name, B, C), strict=False))
        self.tell(
            peers=(Peer(B, (AT_B,)), Peer(C, (AT_C,))),
            present=frozenset({B, C}),
            rings={Family.IPV4: RingView(V4, blocks)},
            secrets=() if mode is Mode.OFF else (SECRET,),
            endpoints={} if mode is Mode.OFF else {p: encrypting(p, mode) for p in (B, C)},
            knows_endpoints=True,
        )
        self.paths.start_probes(ProbeKind)
        self.paths.start_port_probes()

    def __getitem__(self, peer):
        return self.node.peer_paths()[peer]

    def tell(self, **facts):
        for name, value in facts.items():
            setattr(self.node.mesh, name, value)

    def cut(self, peer):
        """Its tunnel carries nothing."""
        self.silent |= {(ProbeKind.TUNNEL, peer), (ProbeKind.POD, peer)}

    def sent(self, kind):
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def targets(self, kind):
        return {each.probe.target for each in self.sent(effects.SendProbe) if each.kind is kind}

    def run(self, seconds):
        end = self.now + seconds
        self.until(lambda: self.now >= end, seconds + 1)

    def until(self, holds, limit_s=60):
        end = self.now + limit_s
        while self._step() or not holds():
            assert self.now < end, self.paths.wanted

    def _step(self):
        self.paths.tick(self.now)
        self.now += _STEP_S
        while True:
            for effect in self.paths.take_effects():
                self.effects.append(effect)
                self._perform(effect)
            self.paths.learn(self.node.facts())
            if not self.paths.is_stale:
                return
            self.paths.decide(self.now, int(self.now * 1000))
            self.report.update(self.now)

    def _perform(self, effect):
        paths, now = self.paths, self.now
        match effect:
            case effects.Replan():
                paths.kernel_applied(paths.wanted, now)
            case effects.SendProbe(kind, probe) if (kind, probe.peer) not in self.silent:
                paths.probe_answered(kind, probe.token, now)
            case effects.SendPortProbe(datagram) if datagram.port in self.open_ports:
                paths.port_probe_received(datagram._replace(is_answer=True), now)
            case effects.FindWireGuard():
                paths.wireguard_found(now, is_there=True)
            case effects.ArrangeDevices(given):
                found = [
                    self.wireguard.arrange(naming.wireguard(r), given[r].values()) for r in given
                ]
                paths.devices_arranged(effect, found, "", now)
            case effects.FindTcpPath(peer) if peer in self.tcp:
                paths.tcp_path_found(effect, self.tcp[peer], now)
