"""Kernels, WireGuard, TCP paths and the underlay. Packets follow the planned `KernelState`."""

from dataclasses import dataclass, field, replace
from itertools import count
from math import inf

from tests.sim.scheduler import Scheduler
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_netlink import wireguard
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.planner.underlay_search import Place, TcpPath
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.state import RELAY_TABLE, KernelState

UNIVERSE = Prefix.parse("10.32.0.0/12")
# The timers of the WireGuard protocol.
RETRY_S, REKEY_S, REJECT_S = 5, 120, 180


@dataclass
class Device:
    """A WireGuard device. The collections are by the key of a peer."""

    host: Host
    key: bytes = b""
    port: int = 0
    peers: dict = field(default_factory=dict)
    tried_at: dict = field(default_factory=dict)
    sent_at: dict = field(default_factory=dict)
    # sleeve has seen a VXLAN packet to these.
    headers: set = field(default_factory=set)


class Host:
    """What outlives a router process. It is also the router's client for WireGuard."""

    def __init__(self, network, number, *, nat, has_sleeve, subnets, option):
        self.network, self.number, self.nat = network, number, nat
        self.has_sleeve, self.subnets, self.option = has_sleeve, subnets, option
        self.name = PeerName(bytes([2, 0, 0, 0, 0, number]))
        self.mac = naming.tunnel_mac(self.name)
        self.address = Prefix.parse(f"10.99.0.{number}")
        self.outer = Prefix.parse(f"203.0.113.{number}") if nat else self.address
        self.block = Prefix.parse(f"10.{32 + number}.0.0/16")
        self.overlay = Prefix.parse(f"10.{32 + number}.0.1")
        self.router = self.stored = None
        self.has_gossip = True
        # The documents that its gossip has, by topic and writer.
        self.documents = {"endpoints": {}, "paths": {}}
        self.power_off()

    def __repr__(self):
        return f"n{self.number}"

    def power_off(self):
        self.is_up, self.devices, self.contacted = False, {}, set()
        self.apply(KernelState(), Mode.OFF)

    def apply(self, kernel, mode):
        self.kernel, self.mode = kernel, mode
        self.fdb = {entry.mac: entry for entry in kernel.fdb}
        self.routes = {r.destination: r for r in kernel.routes if r.table != RELAY_TABLE}
        names = sorted(x.name for x in kernel.links if naming.wireguard_round(x.name) is not None)
        self.devices = {name: self.devices.get(name) or Device(self) for name in names}

    def has(self, name, address):
        return any(each.contains(address) for each in self.kernel.sets.get(name, ()))

    def sends_plaintext(self, other):
        return other.mac in self.fdb and self.fdb[other.mac].remote != other.overlay

    def entrance(self, other):
        """The device that the route to a VTEP leads to, and the key that it has for it."""
        route = self.routes.get(other.overlay)
        device = self.devices.get(route.link) if route else None
        block = wireguard.Range(other.block.to_bytes(), other.block.length)
        peers = device.peers.values() if device else ()
        return device, next((peer.key for peer in peers if block in peer.ranges), None)

    def device(self, name):
        if name not in self.devices:
            raise OSError("No such device")
        found = self.devices[name]
        return wireguard.Device(found.key, found.port, dict(found.peers))

    def set_private_key(self, name, key, port):
        self.devices[name].key = next(self.network.numbers).to_bytes(len(key))
        self.devices[name].port = port

    def set_peers(self, name, peers):
        device = self.devices[name]
        for peer in peers:
            before = device.peers.get(peer.key, wireguard.Peer(b""))
            device.peers[peer.key] = replace(peer, handshake_at=before.handshake_at)
            if peer.keepalive_s and not before.keepalive_s:
                self.network.encrypted(device, peer.key)

    def remove_peers(self, name, keys):
        for key in keys:
            del self.devices[name].peers[key]


@dataclass
class Connection:
    """A TCP path between the devices with one port. Both ends have the same local port."""

    hosts: set
    port: int
    saw_udp: set = field(default_factory=set)


class Network:
    """A packet arrives at once, or never."""

    def __init__(self):
        self.clock = Scheduler()
        self.clock.now = 1000.0
        self.hosts = []
        # Source, destination and UDP port.
        self.blocked = set()
        self.connections = {}
        self.numbers = count(10000)

    def udp(self, source, address, port):
        """The host that gets a datagram. A masquerading gateway lets only answers in."""
        target = next((h for h in self.hosts if h.outer == address and h.is_up), None)
        if target is None or (source, target, port) in self.blocked:
            return None
        source.contacted.add((target, port))
        is_closed = target.nat == "masquerade" and (source, port) not in target.contacted
        return None if is_closed else target

    def tunnel(self, source, target):
        """Whether a packet passes the VXLAN tunnel."""
        entry = source.fdb.get(target.mac)
        if entry is None:
            return False
        if entry.remote == target.overlay:
            device, key = source.entrance(target)
            if key:
                device.headers.add(key)
            return bool(key) and self.encrypted(device, key)
        if self.udp(source, entry.remote, entry.port or TUNNEL_PORT) is not target:
            return False
        if target.mode is Mode.ON:
            return not entry.port and target.has("trusted4", source.outer)
        return target.has("spare4" if entry.port else "peers4", source.outer)

    def hops(self, source, target):
        """The pairs of hosts that a packet between pods passes. Empty: it is lost."""
        route = source.routes.get(target.block)
        hop = next((h for h in self.hosts if route and h.address == route.gateway), target)
        if route is None or not self.tunnel(source, hop):
            return []
        if hop is target:
            return [(source, target)]
        passes = not hop.has("relayed4", target.overlay) and self.tunnel(hop, target)
        return [(source, hop), (hop, target)] if passes else []

    def keep_alive(self):
        now = self.clock.now
        for device in (device for host in self.hosts for device in host.devices.values()):
            for key, peer in device.peers.items():
                is_due = now - device.sent_at.get(key, -inf) >= peer.keepalive_s
                if peer.keepalive_s and (is_due or now - peer.handshake_at > REKEY_S):
                    self.encrypted(device, key)
        self.clock.after(1, self.keep_alive)

    def encrypted(self, device, key):
        """Whether a packet passes WireGuard."""
        now = device.sent_at[key] = self.clock.now
        if now - device.peers[key].handshake_at > REKEY_S:
            self._handshake(device, key)
        if now - device.peers[key].handshake_at >= REJECT_S:
            return False
        far = self._carry(device, key)
        if far is not None and now - far.peers[device.key].handshake_at < REJECT_S:
            return True
        self._handshake(device, key)
        return False

    def find_tcp_path(self, host, other, port, asked):
        for local, each in self.connections.items():
            if (each.hosts, each.port) == ({host, other}, port):
                if asked.udp_blocked and not (host.nat or other.nat):
                    each.saw_udp.discard(host)
                if not asked.udp_open and host not in each.saw_udp:
                    return TcpPath(local)
                del self.connections[local]
                return TcpPath(0, is_udp_open=True)
        is_running = other.is_up and other.has_gossip and host.has_gossip
        if asked.only_existing or not is_running or other.nat == "masquerade":
            return None
        local = next(self.numbers)
        self.connections[local] = Connection({host, other}, port)
        return TcpPath(local)

    def _handshake(self, device, key):
        now = self.clock.now
        if now - device.tried_at.get(key, -inf) < RETRY_S:
            return
        device.tried_at[key] = now
        far = self._carry(device, key)
        if far is None or self._carry(far, device.key) is None:
            return
        assert device.peers[key].shared_key == far.peers[device.key].shared_key
        for one, other in ((device, far), (far, device)):
            one.peers[other.key] = replace(one.peers[other.key], handshake_at=int(now))
        # gossip sends a copy over UDP, from a port that no firewall blocks.
        connection = self.connections.get(device.peers[key].endpoint.port)
        one, other = (far, device) if far.host.nat == "masquerade" else (device, far)
        if connection and self.udp(one.host, other.host.outer, far.port):
            connection.saw_udp.add(one.host)

    def _carry(self, device, key):
        """The device that gets a datagram. It answers to where that came from."""
        source, place = device.host, Place(*device.peers[key].endpoint)
        if place.is_tcp:
            if place.port not in self.connections:
                return None
            (target,), origin = self.connections[place.port].hosts - {source}, place
        else:
            target = self.udp(source, place.host, place.port)
            if not target or (place.port == SPARE_PORT and not target.has("peers4", source.outer)):
                return None
            port = device.port if target.has("reopened4", source.outer) else place.port
            origin = Place(source.outer.to_bytes(), port)
        far = next((each for each in target.devices.values() if each.key == key), None)
        if far is None or device.key not in far.peers:
            return None
        far.peers[device.key] = replace(far.peers[device.key], endpoint=wireguard.Endpoint(*origin))
        return far
