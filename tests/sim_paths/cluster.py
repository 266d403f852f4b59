"""One run: random faults, then recovery behind the remaining firewalls, then without them."""

import random
from collections import Counter
from contextlib import suppress

from tests.sim_paths.invariants import why_not_recovered
from tests.sim_paths.network import REKEY_S, Host, Network
from tests.sim_paths.router import Router
from weave_model.errors import Conflict, NotReady
from weave_model.prefix import Prefix
from weave_router.core.encryption import Mode
from weave_router.core.rules.closed_ports import ALL_PORTS, TUNNEL_PORT, WIREGUARD_PORTS

FAULTS = 14
# The way back from TCP may need a handshake, and a pause of five minutes.
RECOVERY_S = 900
_FIREWALLS = [
    (TUNNEL_PORT,),
    WIREGUARD_PORTS,
    (TUNNEL_PORT, *WIREGUARD_PORTS),
    ALL_PORTS,
    ALL_PORTS,
]
_NATS = ["", "", "", "", "one-to-one"]
_SUBNETS = (Prefix.parse("10.99.0.0/24"),)


class Cluster(Network):
    def __init__(self, seed):
        super().__init__()
        self.rng = rng = random.Random(seed)
        self.history, self.seen = [], Counter()
        self._delay_s, self._arrives_at = 0.2, {}
        option, size = rng.choice(list(Mode)), rng.randint(2, 4)
        masqueraded = rng.randint(1, 3 * size)
        for number in range(1, size + 1):
            traits = {
                "nat": "masquerade" if number == masqueraded else rng.choice(_NATS),
                "has_sleeve": rng.random() < 0.5,
                "subnets": _SUBNETS if rng.random() < 0.4 else (),
                "option": option if rng.random() < 0.8 else rng.choice(list(Mode)),
            }
            self.hosts.append(Host(self, number, **traits))
            self._note(self.hosts[-1], traits)

    def run(self):
        """Raises AssertionError."""
        self.keep_alive()
        for host in self.hosts:
            self.clock.after(self.rng.uniform(0, 5), self.start, host)
        faults = [self._block, self._block, self._unblock, self._restart, self._reboot]
        faults += [self._delay, self._choose, self._flip, self._rotate, self._replace_agent]
        for _ in range(FAULTS):
            self._wait(self.rng.expovariate(0.1))
            self.rng.choice(faults)(self.rng.choice(self.hosts))
        self._delay_s = 0.2
        self._wait(40)
        # Without encryption there is no TCP path, so a firewall may leave no way.
        self._recover(Mode.ON, steady_s=REKEY_S + 10)
        self.blocked.clear()
        self._recover(self.rng.choice(list(Mode)), steady_s=20)

    def spread(self, writer, topic, value):
        """The versions of a document reach each node in order."""
        for reader in self.hosts:
            at, way = self.clock.now + self.rng.uniform(0, self._delay_s), (writer, topic, reader)
            self._arrives_at[way] = max(at, self._arrives_at.get(way, at))
            self.clock.at(self._arrives_at[way], self._deliver, *way, value)

    def start(self, host):
        if host.router is None:
            self._note(host, "starts")
            host.is_up = True
            self._tell_peers()
            host.router = Router(self, host)

    def restart_gossip(self, host, down_s, *, with_router):
        """Its TCP paths end, and the mesh loses the node. The kernel stays."""

        def set_gossip(is_running):
            self._note(host, "has gossip:", is_running)
            host.has_gossip = is_running
            self._tell_peers()

        self._end_connections(host)
        set_gossip(False)
        self.clock.after(down_s, set_gossip, True)
        if with_router:
            host.router = None
            self.clock.after(down_s, self.start, host)

    def _end_connections(self, host):
        self.connections = {p: c for p, c in self.connections.items() if host not in c.hosts}

    def _deliver(self, writer, topic, reader, value):
        reader.documents[topic][writer.name] = value
        if reader.router:
            reader.router.later(0, reader.router.learn_documents)

    def _recover(self, mode, steady_s):
        self._choose(self.hosts[0], mode)
        began = since = self.clock.now
        while self.clock.now - since < steady_s:
            self._wait(2)
            if reason := why_not_recovered(self, mode):
                since = self.clock.now
                assert since - began < RECOVERY_S, f"no recovery: {reason}"

    def _wait(self, seconds):
        self.clock.run_until(self.clock.now + seconds)
        for router in (host.router for host in self.hosts if host.router):
            for path in router.paths.wanted.paths.values():
                self.seen.update([path.transport, path.stage, path.endpoint and path.endpoint.port])

    def _note(self, *words):
        self.history.append(" ".join(map(str, (f"{self.clock.now:.1f}", *words))))

    def _tell_peers(self):
        for router in (host.router for host in self.hosts if host.router):
            router.later(self.rng.random(), router.learn_peers)

    def _restart(self, host):
        self._note(host, "stops")
        host.router = None
        self.clock.after(self.rng.uniform(0, 20), self.start, host)

    def _replace_agent(self, host):
        self.restart_gossip(host, self.rng.uniform(0, 20), with_router=True)

    def _reboot(self, host):
        self._restart(host)
        self._note(host, "loses its kernel")
        host.power_off()
        self._end_connections(host)
        self._tell_peers()

    def _block(self, host):
        other = self.rng.choice([each for each in self.hosts if each is not host])
        ways = [(host, other), (other, host)]
        # Behind NAT, only handshakes test UDP, and they miss a firewall in one direction.
        if not (host.nat or other.nat) and self.rng.random() < 0.3:
            ways.pop()
        ports = self.rng.choice(_FIREWALLS)
        self._note("blocked:", ways, ports)
        self.blocked |= {(*way, port) for way in ways for port in ports}

    def _unblock(self, host):
        self._note(host, "has no firewall")
        self.blocked = {each for each in self.blocked if host not in each}

    def _delay(self, _):
        self._delay_s = self.rng.choice([0.2, 3, 10])
        self._note("documents take up to", self._delay_s)

    def _choose(self, host, mode=None):
        mode = mode or self.rng.choice(list(Mode))
        self._command(host, mode, lambda paths: paths.choose_mode(mode, int(self.clock.now * 1000)))

    def _flip(self, host):
        """A second choice comes before the end of the first one."""
        self._choose(host, Mode.OFF)
        self.clock.after(self.rng.uniform(0, 3), self._choose, host, Mode.PERMISSIVE)

    def _rotate(self, host):
        self._command(host, "new keys", lambda paths: paths.rotate_keys())

    def _command(self, host, words, call):
        def command():
            with suppress(Conflict, NotReady):
                call(host.router.paths)
                self._note(host, "chooses", words)

        if host.router:
            host.router.later(0, command)
