"""A router process: the real machine, planner, codec and device code, with a simulated driver."""

from dataclasses import replace
from math import inf

from tests.sim_paths import invariants
from tests.sim_paths.network import UNIVERSE
from weave_model.prefix import Family
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming
from weave_router.core.paths import effects
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.plan import plan
from weave_router.core.rules.closed_ports import wireguard_port
from weave_router.core.settings import Settings
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.underlay import Underlay, Uplink
from weave_router.kernel.host.wireguard import WireguardDevices
from weave_router.node import codec, documents
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node

_RTT_S = 0.002


class Router:
    def __init__(self, cluster, host):
        self.cluster, self.host, self.clock, rng = cluster, host, cluster.clock, cluster.rng
        self.others = {each.name: each for each in cluster.hosts if each is not host}
        self.paths = paths = PeerPaths(host.option, host.subnets, rng)
        own = OwnPeer(host.name, (host.address,), (host.overlay,))
        settings = Settings(
            ipalloc_range=(UNIVERSE,), reserve_mtu=True, trusted_subnets=host.subnets
        )
        self.node = node = Node(settings, own, paths=paths)
        node.host.learn_underlay(Underlay((Uplink(host.address, "eth0", 1500, 24),)))
        node.data_path.adopt(host.kernel)
        # For the invariants: the peers that answered an encrypted probe, the choice under which
        # each got encrypted packets, and whether the last process sent plaintext.
        self.proven, self.encrypted_under = set(), {}
        self.ran_unencrypted = any(map(host.sends_plaintext, cluster.hosts))
        self._devices = WireguardDevices(host)
        self._tick_at, self._rounds, self._published = inf, 0, {}
        if host.stored:
            paths.restore(host.stored)
        if host.devices:
            paths.wireguard_found(self.clock.now, is_there=True)
        paths.adopt(host.kernel, (UNIVERSE,))
        paths.start_probes([ProbeKind.TUNNEL])
        paths.start_port_probes()
        for learn in (self.learn_peers, self.learn_documents, self._learn_ring, self._learn_secret):
            self.later(rng.expovariate(2), learn)
        self.later(rng.random(), self._publish)

    def later(self, delay_s, call, *arguments):
        """Gives the process an input, if it still runs then."""
        self.clock.after(delay_s, self._input, call, arguments)

    def learn_peers(self):
        hosts = self.cluster.hosts
        self.node.mesh.learn_peers(
            Peer(
                h.name,
                (h.address,),
                (h.outer,) if h.nat else (),
                (h.outer,) * (h.nat == "one-to-one"),
            )
            for h in hosts
        )
        self.node.mesh.learn_present(host.name for host in hosts if host.is_up and host.has_gossip)
        self._replan()

    def learn_documents(self):
        self.node.learn_endpoints(self.host.documents["endpoints"])
        self.node.mesh.learn_reaches(dict(self.host.documents["paths"]))
        self.paths.learn(self.node.facts())

    def _learn_ring(self):
        blocks = tuple(OwnedBlock(host.block, host.name) for host in self.cluster.hosts)
        self.node.mesh.learn_rings({Family.IPV4: RingView(UNIVERSE, blocks)})
        self._replan()

    def _learn_secret(self):
        self.node.mesh.learn_secrets((MeshSecret("current", bytes(32)),))
        self._replan()

    def _input(self, call, arguments):
        if self.host.router is not self:
            return
        call(*arguments)
        paths, now = self.paths, self.clock.now
        while paths.is_stale:
            paths.decide(now, int(now * 1000))
            paths.learn(self.node.facts())
            invariants.check_health(self)
        for effect in paths.take_effects():
            self._perform(effect)
        if (at := max(paths.next_deadline(), now + 0.02)) < self._tick_at:
            self._tick_at = at
            self.later(at - now, self._tick, at)

    def _tick(self, at):
        if at == self._tick_at:
            self._tick_at = inf
            self.paths.tick(self.clock.now)

    def _perform(self, effect):
        cluster, host, paths, then = self.cluster, self.host, self.paths, self.clock.now + _RTT_S
        match effect:
            case effects.Replan():
                host.stored = paths.own.stored
                self._replan()
            case effects.SendProbe(kind, probe):
                other = self.others[probe.peer]
                if cluster.tunnel(host, other) and cluster.tunnel(other, host):
                    if not host.sends_plaintext(other):
                        self.proven.add(probe.peer)
                    self.later(_RTT_S, paths.probe_answered, kind, probe.token, then)
            case effects.SendPortProbe(datagram):
                far = cluster.udp(host, datagram.address, datagram.port)
                if far and far.router and far.has("spare4", host.outer):
                    arrived = datagram._replace(address=host.outer)
                    far.router.later(_RTT_S, far.router.paths.port_probe_received, arrived, then)
            case effects.FindWireGuard():
                self.later(_RTT_S, lambda: paths.wireguard_found(then, is_there=True))
            case effects.ArrangeDevices():
                self.later(cluster.rng.expovariate(30), self._arrange, effect)
            case effects.FindTcpPath(peer, round_):
                path = cluster.find_tcp_path(
                    host, self.others[peer], wireguard_port(round_), effect
                )
                self.later(_RTT_S, paths.tcp_path_found, effect, path, then)

    def _arrange(self, request):
        found, host, now = [], self.host, self.clock.now
        for round_, given in request.tunnels.items():
            name = naming.wireguard(round_)
            each = self._devices.arrange(name, None if given is None else given.values(), now)
            device = host.devices[name]
            bare = frozenset(device.peers.keys() - device.headers if host.has_sleeve else ())
            found.append(replace(each, is_process=host.has_sleeve, without_headers=bare))
        self.paths.devices_arranged(request, found, "", now)

    def _replan(self):
        self.paths.learn(self.node.facts())
        self._rounds += 1
        if self._rounds == 1:
            self.later(0.01, self._plan)

    def _plan(self):
        inputs, self._rounds = self.node.inputs(), 1
        kernel = plan(inputs, self.host.kernel)
        if inputs.settled_paths is not None and inputs.rings is not None:
            invariants.check_plan(self, kernel)
        arguments = kernel, self.paths.wanted, not self.node.awaits()
        self.later(self.cluster.rng.expovariate(10), self._apply, *arguments)

    def _apply(self, kernel, decision, is_whole):
        self.host.apply(kernel, decision.stored.mode)
        invariants.check_kernel(self.host)
        self.proven -= {name for name, h in self.others.items() if self.host.sends_plaintext(h)}
        self.paths.kernel_applied(decision, self.clock.now)
        if is_whole:
            self.node.data_path.complete()
        self._rounds -= 1
        if self._rounds:
            self.later(0.05, self._plan)

    def _publish(self):
        payload = documents.endpoint(self.node)
        endpoint = codec.read_endpoint(payload) if payload else None
        for topic, value in (("endpoints", endpoint), ("paths", self.paths.reach(self.clock.now))):
            if value is not None and value != self._published.get(topic):
                self._published[topic] = value
                self.cluster.spread(self.host, topic, value)
        self.later(documents.PUBLISH_INTERVAL_S, self._publish)
