"""A lab with resolvers, and servers outside the cluster that listen at many addresses.

Clients run on n1. The DNS Service leads to a pod on n2, and n1 has an untracked cache.
"""

import contextlib
import ipaddress
import selectors
import socket
import threading
from itertools import count

import dns.message
import dns.rrset

from tests.lab.faults.scene import lab_with_npc, request
from tests.lab.kubernetes import API, PODS, Cluster
from tests.lab.spaces import host, inside, underlay
from tests.waiting import wait_until
from weave_lab import LabSpec

POLICIES = "/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies"
SERVICE, SERVICE6, CACHE, UNLISTED = "10.96.0.10", "fd00:96::10", "169.254.20.10", "10.96.0.11"
OUTSIDE = {4: ipaddress.ip_network("198.18.0.0/15"), 6: ipaddress.ip_network("2001:db8:1::/64")}
PORT = 443
# A lost SYN comes again after a second.
FIRST_SYN_S, CLOSED_S = 0.9, 0.15
_TYPES = {4: "A", 6: "AAAA"}
_NODE_RULES = """
table inet services {{
  chain to-services {{
    type nat hook prerouting priority dstnat
    ip daddr {{ {service}, {unlisted} }} dnat ip to {pod}
    ip6 daddr {service6} dnat ip6 to {pod6}
  }}
  chain from-node {{
    type nat hook output priority -100
    ip daddr {{ {service}, {unlisted} }} dnat ip to {pod}
    ip6 daddr {service6} dnat ip6 to {pod6}
  }}
  chain to-cache {{ type filter hook prerouting priority raw; ip daddr {cache} notrack; }}
  chain from-cache {{ type filter hook output priority raw; ip saddr {cache} notrack; }}
}}
"""


def family_of(address):
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def framed(message):
    return len(message).to_bytes(2, "big") + message


def receive_framed(connection):
    length = int.from_bytes(_exactly(connection, 2), "big")
    return _exactly(connection, length)


def _exactly(connection, size):
    found = b""
    while len(found) < size:
        if not (part := connection.recv(size - len(found))):
            raise ConnectionError("closed")
        found += part
    return found


def query(name, version=4):
    return dns.message.make_query(name, _TYPES[version]).to_wire()


def response(name, *records):
    """A message with records such as `a.test. 30 IN A 192.0.2.1`."""
    message = dns.message.make_response(dns.message.from_wire(query(name)))
    message.answer += (dns.rrset.from_text(*each.split(maxsplit=4)) for each in records)
    return message.to_wire(max_size=65535)


class Servers:
    """Resolvers and echo servers in one thread. `answers` has a message for each question."""

    def __init__(self):
        self.answers = {}
        self._selector = selectors.DefaultSelector()
        self._is_done = False
        self._thread = threading.Thread(target=self._serve)

    def resolve_at(self, space, address):
        def make(kind):
            made = socket.socket(family_of(address), kind)
            made.bind((address, 53))
            return made

        self._watch(space.call(lambda: make(socket.SOCK_DGRAM)), self._answer_datagram)
        listening = space.call(lambda: make(socket.SOCK_STREAM))
        listening.listen(1024)
        self._watch(listening, lambda each: self._watch(each.accept()[0], self._answer_stream))

    def echo_in(self, space):
        options = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 1024}
        listening = space.call(lambda: socket.create_server(("", PORT), **options))
        listening.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        self._watch(listening, lambda each: self._watch(each.accept()[0], self._echo))

    @contextlib.contextmanager
    def running(self):
        self._thread.start()
        try:
            yield self
        finally:
            self._is_done = True
            self._thread.join()
            for key in list(self._selector.get_map().values()):
                key.fileobj.close()
            self._selector.close()

    def _watch(self, made, handle):
        self._selector.register(made, selectors.EVENT_READ, handle)

    def _serve(self):
        while not self._is_done:
            for key, _ in self._selector.select(0.05):
                try:
                    key.data(key.fileobj)
                except OSError:
                    self._selector.unregister(key.fileobj).fileobj.close()

    def _answer(self, asked):
        if known := self.answers.get(asked[2:]):
            return asked[:2] + known[2:]
        return dns.message.make_response(dns.message.from_wire(asked)).to_wire()

    def _answer_datagram(self, made):
        asked, client = made.recvfrom(512)
        made.sendto(self._answer(asked), client)

    def _answer_stream(self, connection):
        connection.sendall(framed(self._answer(receive_framed(connection))))

    def _echo(self, connection):
        connection.sendall(_exactly(connection, 1))


class Site:
    """The lab. Each new name has addresses that no other name had."""

    def __init__(self, lab, servers):
        self.cluster = Cluster(lab)
        self.node = lab.node("n1")
        self.servers = servers
        self._numbers = count(1)

    def address(self, version=4):
        return str(OUTSIDE[version][next(self._numbers)])

    def publish(self, name, message, version=4):
        """Returns the query."""
        asked = query(name, version)
        self.servers.answers[asked[2:]] = message
        return asked

    def name(self, domain="example.org", version=4, *, addresses=1, ttl_s=300):
        """A query for a new name with a CNAME, and its addresses."""
        name = f"n{next(self._numbers)}.{domain}."
        if isinstance(addresses, int):
            addresses = [self.address(version) for _ in range(addresses)]
        message = dns.message.make_response(dns.message.from_wire(query(name, version)))
        message.answer += (
            dns.rrset.from_text(name, 300, "IN", "CNAME", "edge.cdn.test."),
            dns.rrset.from_text("edge.cdn.test.", ttl_s, "IN", _TYPES[version], *addresses),
        )
        return self.publish(name, message.to_wire(max_size=65535), version), addresses

    def add_pod(self, app):
        return self.cluster.add_pod("n1", f"{app}-{next(self._numbers)}", app)

    def delete_pod(self, pod):
        self.node.delete_pod(pod.name)
        request(self.node, "DELETE", f"{PODS}/{pod.name}")

    def allow(self, app, names, *, method="POST", is_staged=False, protocols=("tcp",)):
        """Pods of an app reach DNS and these names, and nothing else."""
        pods = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": app}}}
        everything = [{"networks": ["0.0.0.0/0", "::/0"]}]
        to_dns = [{each: {"destinationPort": {"number": 53}}} for each in ("udp", "tcp")]
        to_web = [{each: {"destinationPort": {"number": PORT}}} for each in protocols]
        spec = {
            "tier": "Admin",
            "priority": 1,
            "subject": {"pods": pods},
            "egress": [
                {"action": "Accept", "to": everything, "protocols": to_dns},
                {"action": "Accept", "to": [{"domainNames": names}], "protocols": to_web},
                {"action": "Deny", "to": everything},
            ],
        }
        annotations = {"policy.weave-net.io/stage": "true"} if is_staged else {}
        policy = {"metadata": {"name": app, "annotations": annotations}, "spec": spec}
        request(self.node, method, POLICIES if method == "POST" else f"{POLICIES}/{app}", policy)

    def remove_policy(self, app):
        request(self.node, "DELETE", f"{POLICIES}/{app}")

    def weave(self, *words):
        done = self.node.exec(["weave", *words])
        return done.stdout + done.stderr

    def events(self):
        words = "curl", "-sk", "-H", "Authorization: Bearer a-token"
        return host(self.node).run(*words, f"{API}/api/v1/namespaces/default/events")

    def table(self):
        return host(self.node).run("nft", "list", "table", "inet", "weave-npc")

    def restart_npc(self, **variables):
        self.node.kill("npc")
        self.start_npc(**variables)

    def start_npc(self, **variables):
        self.node.start("npc", environment=variables)
        wait_until(lambda: "has all policy rules" in self.weave("policy", "verify"))


def open_socket(pod, address, kind):
    made = inside(pod).call(lambda: socket.socket(family_of(address), kind))
    made.settimeout(3)
    return made


@contextlib.contextmanager
def asking(pod, resolver=SERVICE, *, tcp=False):
    """A function that sends a query through one socket, and returns the answer."""
    with open_socket(pod, resolver, socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM) as made:
        made.connect((resolver, 53))

        def ask(asked):
            made.sendall(framed(asked) if tcp else asked)
            return receive_framed(made) if tcp else made.recv(65535)

        yield ask


def look_up(pod, asked, resolver=SERVICE, *, tcp=False):
    with asking(pod, resolver, tcp=tcp) as ask:
        return ask(asked)


def connects(pod, address, *, within_s=FIRST_SYN_S, after=lambda: None):
    """Whether a connection opens that begins at once when `after` returns."""
    with open_socket(pod, address, socket.SOCK_STREAM) as made:
        made.settimeout(within_s)
        after()
        return made.connect_ex((address, PORT)) == 0


def is_closed(pod, address):
    return not connects(pod, address, within_s=CLOSED_S)


def opens(pod, named, resolver=SERVICE, *, tcp=False):
    """Whether the first packet after the answer passes."""
    asked, addresses = named
    with asking(pod, resolver, tcp=tcp) as ask:
        return connects(pod, addresses[-1], after=lambda: ask(asked))


def echoes(connection, within_s=2):
    connection.settimeout(within_s)
    connection.sendall(b"x")
    with contextlib.suppress(TimeoutError):
        return connection.recv(1) == b"x"
    return False


@contextlib.contextmanager
def site_with_resolvers(name, prepare=lambda _: None, **variables):
    environment = {"EXPECT_NPC": "true", "WEAVE_STAGING": "admin", **variables}
    spec = LabSpec(name, 2, "10.32.0.0/12,fd00:32::/64", environment, host="kubernetes")
    with lab_with_npc(spec, prepare) as lab, Servers().running() as servers:
        site = Site(lab, servers)
        site.resolver = resolver = site.cluster.add_pod("n2", "dns", "dns")
        node, wire = host(site.node), underlay(lab)
        _connect_outside(site.node, wire)
        servers.echo_in(wire)
        servers.echo_in(inside(resolver))
        node.run("ip", "address", "add", CACHE, "dev", "lo")
        servers.resolve_at(node, CACHE)
        for address in resolver.addresses:
            servers.resolve_at(inside(resolver), address)
        pod, pod6 = resolver.addresses
        places = {"service": SERVICE, "service6": SERVICE6, "cache": CACHE, "unlisted": UNLISTED}
        node.run("nft", _NODE_RULES.format(pod=pod, pod6=pod6, **places))
        service = {
            "metadata": {"namespace": "kube-system", "name": "kube-dns"},
            "spec": {"clusterIPs": [SERVICE, SERVICE6]},
        }
        request(site.node, "POST", "/api/v1/namespaces/kube-system/services", service)
        yield site


def _connect_outside(node, wire):
    space = host(node)
    for each, own, other in ((space, node.address, 1), (wire, "10.99.0.254", 254)):
        [device] = (link["ifname"] for link in each.ip_json("address", "show", "to", own) if link)
        each.set_sysctl(f"net/ipv6/conf/{device}/disable_ipv6", "0")
        each.run("ip", "address", "add", f"fd00:77::{other}/64", "dev", device, "nodad")
    for network, gateway in zip(OUTSIDE.values(), ("10.99.0.254", "fd00:77::254"), strict=True):
        wire.run("ip", "route", "add", "local", str(network), "dev", "lo")
        space.run("ip", "route", "add", str(network), "via", gateway)
    wire.run("ip", "route", "add", "fd00:32::/64", "via", "fd00:77::1")
    wait_until(lambda: space.ping("fd00:77::254", count=1))
