"""Datagrams from all pods to sites outside of the cluster, each right after a lookup of a new name.

A policy allows one of two domains, and all pods have egress addresses.
"""

import contextlib
import itertools
import threading
from collections import Counter

import dns.message

from tests.lab.faults.scene import OUTSIDE
from tests.lab.policies.test_deny_rules import CLUSTER_POLICIES
from tests.lab.spaces import host, inside, underlay
from tests.outside import coredns, sites
from tests.soak.traffic import bound, waiting
from weave_lab.command import SLOWNESS

PAUSE_S = SLOWNESS
# With two gateways, each node reaches one while any link is cut.
GATEWAYS = {"n2": ["192.0.2.10", "2001:db8:2::10"], "n3": ["192.0.2.11", "2001:db8:2::11"]}
ADDRESSES = [each for addresses in GATEWAYS.values() for each in addresses]
VARIABLES = {
    "WEAVE_EGRESS": f"default={'+'.join(ADDRESSES)}@{'+'.join(sites.NETWORKS)}",
    "WEAVE_NAME_SERVERS": OUTSIDE,
    # Short, so that the sets level off soon.
    "WEAVE_NAME_GRACE": f"{SLOWNESS}s",
}
POLICY = {
    "tier": "Admin",
    "priority": 1,
    "subject": {"namespaces": {}},
    "egress": [
        {"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]},
        {"action": "Deny", "to": [{"networks": sites.NETWORKS}]},
    ],
}


def change_gateway(node, verb):
    """Adds or deletes the egress addresses of a node."""
    for address in GATEWAYS[node.name]:
        host(node).run("ip", "address", verb, address, "dev", "eth0", *["nodad"] * (":" in address))


@contextlib.contextmanager
def with_sites(cluster):
    wire = underlay(cluster.lab)
    sites.claim_networks(wire)
    cluster.request("POST", CLUSTER_POLICIES, {"metadata": {"name": "sites"}, "spec": POLICY})
    for name in GATEWAYS:
        change_gateway(cluster.lab.node(name), "add")
    plugins = coredns.numbered("example.org", sites.ALLOWED, 1)
    plugins += coredns.numbered("example.com", sites.FORBIDDEN, 1)
    with coredns.running(wire, plugins), wire.call(lambda: bound(sites.PORT)) as server:
        yield Outbound(server)


class Outbound:
    def __init__(self, server):
        self.counts = Counter()
        self.forbidden = []
        # The number of the last sweep, and its allowed datagrams that did not arrive.
        self.last = 0, set()
        self._server = server
        self._sockets = {}
        self._numbers = itertools.cycle(itertools.product(range(256), range(1, 255)))
        self._lock = threading.Lock()
        self._stopped = threading.Event()

    def add(self, pod):
        """Its one socket lasts, so the flow cache may take its connection to the resolver."""
        with self._lock:
            self._sockets[pod.name] = inside(pod).call(lambda: bound(0))
            self._sockets[pod.name].settimeout(0.5 * SLOWNESS)

    def remove(self, name):
        with self._lock:
            self._sockets.pop(name).close()

    def stop(self):
        self._stopped.set()

    def run(self):
        while not self._stopped.is_set():
            expected = {
                self._call(*each) for each in itertools.product(list(self._sockets), ("A", "AAAA"))
            }
            self._stopped.wait(PAUSE_S)
            self.last = self.last[0] + 1, expected - self._receive()
        for each in self._sockets.values():
            each.close()

    def _call(self, pod, kind):
        """Returns the text of the datagram that should arrive."""
        label = "{}-{}".format(*next(self._numbers))
        for domain in ("example.org", "example.com"):
            with self._lock, contextlib.suppress(KeyError, OSError):
                line, name = self._sockets[pod], f"{label}.{domain}"
                line.sendto(f"{pod} {name}".encode(), (_resolved(line, name, kind), sites.PORT))
                self.counts[f"datagrams sent to {domain}"] += 1
        return f"{pod} {label}.example.org"

    def _receive(self):
        arrived = set()
        for data, sender in waiting(self._server):
            text, source = data.decode(), sites.plain(sender[0])
            arrived.add(text)
            self.counts["datagrams arrived at the sites"] += 1
            if text.endswith(".com") or source not in ADDRESSES:
                self.forbidden.append(f"{text} arrived from {source}")
        return arrived


def _resolved(line, name, kind):
    query = dns.message.make_query(name, kind)
    line.sendto(query.to_wire(), (f"::ffff:{OUTSIDE}", 53))
    while not query.is_response(answer := dns.message.from_wire(line.recv(512))):
        pass
    address = answer.answer[0][0].address
    return address if kind == "AAAA" else f"::ffff:{address}"
