"""Domain names in policies, with the real CoreDNS and the stub resolvers of four runtimes.

The tests with a number in their name are the items of "Expected Behavior" in NPEP-133. Item 7, on
names of pods, needs a real API server: see tests/k8s/suite/egress.py.
"""

import contextlib
import itertools
import os
import re
import signal
import socket
from pathlib import Path

import dns.flags
import dns.message
import dns.query
import dns.reversename
import pytest

import weave_npc
from scripts.site.metrics import declared_metrics
from tests.lab.fast_path.test_fast_path import ON
from tests.lab.faults.scene import lab_with_npc
from tests.lab.kubernetes import Cluster
from tests.lab.policies.test_deny_rules import CLUSTER_POLICIES, pods_of
from tests.lab.spaces import host, inside, underlay
from tests.outside import coredns, resolvers, sites
from tests.waiting import wait_until
from weave_lab import LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

SERVICE = {4: "10.96.0.10", 6: "fd00:96::a"}
CACHE = "169.254.20.10"
GRACE_S = 3
RANGES = "10.32.0.0/12,fd00:32::/64"
VARIABLES = {
    "EXPECT_NPC": "true",
    "WEAVE_POD_SOURCE": "mesh",
    "WEAVE_NAME_SERVERS": ",".join([*SERVICE.values(), CACHE]),
    "WEAVE_NAME_GRACE": f"{GRACE_S}s",
}
TO_DNS = {
    "action": "Accept",
    "to": [pods_of("dns")],
    "protocols": [{each: {"destinationPort": {"number": 53}}} for each in ("udp", "tcp")],
}
TO_CACHE = TO_DNS | {"to": [{"networks": [f"{CACHE}/32"]}]}
TO_NAMES = {
    "action": "Accept",
    "to": [{"domainNames": ["example.org", "*.wild.example.org", "*.example.net"]}],
    "protocols": [{"tcp": {"destinationPort": {"number": sites.PORT}}}],
}
TO_NOTHING_ELSE = {"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]}
# What kube-proxy does for a Service, and node-local-dns for its address.
NODE_RULES = """
table inet others {{
  chain services {{
    type nat hook prerouting priority dstnat
    ip daddr {service[4]} th dport 53 dnat ip to {pod[0]}
    ip6 daddr {service[6]} th dport 53 dnat ip6 to {pod[1]}
  }}
  chain to_cache {{ type filter hook prerouting priority raw; ip daddr {cache} notrack; }}
  chain from_cache {{ type filter hook output priority raw; ip saddr {cache} notrack; }}
}}
"""
_NUMBERS = itertools.count()


class Scene:
    """`job` on n1 has the policy. The DNS Service has one pod, on n2."""

    def __init__(self, cluster, clients):
        self.cluster, self.clients = cluster, clients
        self.dns = cluster.add_pod("n2", "dns", "dns")
        self.job = cluster.add_pod("n1", "job", "job")
        self.node = cluster.lab.node("n1")
        rules = NODE_RULES.format(service=SERVICE, pod=self.dns.addresses, cache=CACHE)
        assert self.node.exec(["nft", "-f", "-"], stdin=rules).returncode == 0
        host(self.node).run("ip", "address", "add", CACHE, "dev", "lo")
        self.restrict("job", [TO_DNS, TO_CACHE, TO_NAMES, TO_NOTHING_ELSE])
        self.wait_until_enforced()

    def restrict(self, app, rules):
        spec = {"tier": "Admin", "priority": 20, "subject": pods_of(app), "egress": rules}
        self.cluster.request("POST", CLUSTER_POLICIES, {"metadata": {"name": app}, "spec": spec})

    def wait_until_enforced(self):
        def is_enforced():
            name, addresses = new_name(), sites.new_addresses(1, 4)
            with self.serving(records(name, addresses)), contextlib.suppress(AssertionError):
                return self.connect(name) == passed(addresses)
            return False

        wait_until(lambda: not self.reaches(sites.new_addresses(1, 4)[0]))
        wait_until(is_enforced)

    @contextlib.contextmanager
    def serving(self, zone):
        """CoreDNS behind the Service, and another one as the cache of n1."""
        cache = f"bind {CACHE}\ncache\nforward . {self.dns.address} {{\nforce_tcp\n}}"
        with (
            coredns.running(inside(self.dns), "file zone", zone),
            coredns.running(host(self.node), cache),
        ):
            yield

    def connect(self, name, kind="glibc", server=SERVICE[4], options=""):
        return self.clients.connect(kind, inside(self.job), name, server, options)

    def ask(self, name, kind="A", server=SERVICE[4], pod=None, **options):
        query = dns.message.make_query(name, kind, **options)
        return inside(pod or self.job).call(lambda: dns.query.udp(query, server, timeout=2))

    def reaches(self, address, port=sites.PORT, pod=None):
        with contextlib.suppress(OSError), self.opened(address, port, pod):
            return True
        return False

    def opened(self, address, port=sites.PORT, pod=None):
        return inside(pod or self.job).call(lambda: socket.create_connection((address, port), 0.9))


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "fast path"])
def scene(request, tmp_path_factory):
    clients = resolvers.Clients(tmp_path_factory.mktemp("clients"))
    environment = VARIABLES | (ON if request.param else {})
    spec = LabSpec("t-names", 2, RANGES, environment, host="kubernetes")
    with lab_with_npc(spec) as lab, sites.serving(underlay(lab)):
        yield Scene(Cluster(lab), clients)


def new_name(domain="wild.example.org"):
    return f"site{next(_NUMBERS)}.{domain}"


def records(name, addresses, ttl_s=30):
    return [f"{name}. {ttl_s} IN {'AAAA' if ':' in each else 'A'} {each}" for each in addresses]


def in_both_families(count=1, network=sites.ALLOWED):
    return [each for version in (4, 6) for each in sites.new_addresses(count, version, network)]


def passed(addresses):
    return dict.fromkeys(addresses, True)


def failed(addresses):
    return dict.fromkeys(addresses, False)


@pytest.mark.parametrize("server", [*SERVICE.values(), CACHE])
@pytest.mark.parametrize("kind", resolvers.KINDS)
def test_first_packet_passes_to_an_allowed_name_alone(scene, kind, server):
    name, other = new_name(), new_name("example.com")
    allowed, forbidden = in_both_families(2), in_both_families(1, sites.FORBIDDEN)

    with scene.serving(records(name, allowed) + records(other, forbidden)):
        assert scene.connect(name, kind, server) == passed(allowed)
        assert scene.connect(other, kind, server) == failed(forbidden)


@pytest.mark.parametrize("server", [*SERVICE.values(), CACHE])
@pytest.mark.parametrize("kind", ["glibc", "go", "java"])
def test_answer_over_tcp_counts(scene, kind, server):
    name, addresses = new_name(), in_both_families(2)

    with scene.serving(records(name, addresses)):
        assert scene.connect(name, kind, server, "use-vc") == passed(addresses)


@pytest.mark.parametrize("server", [*SERVICE.values(), CACHE])
@pytest.mark.parametrize("kind", resolvers.KINDS)
def test_answer_that_is_too_long_for_a_datagram_counts(scene, kind, server):
    name, addresses = new_name(), in_both_families(150)

    with scene.serving(records(name, addresses)):
        results = scene.connect(name, kind, server)

    # Debian's musl does not ask again over TCP. It uses the part that it has got.
    assert results == passed(results if kind == "musl" else addresses)
    assert results


@pytest.mark.parametrize("server", [*SERVICE.values(), CACHE])
@pytest.mark.parametrize(("kind", "version"), [("A", 4), ("AAAA", 6)])
def test_answer_in_fragments_counts(scene, kind, version, server):
    name, addresses = new_name(), sites.new_addresses(120, version)

    with scene.serving(records(name, addresses)):
        answer = scene.ask(name, kind, server, payload=4096)

    assert not answer.flags & dns.flags.TC
    assert len(answer.to_wire()) > 1500
    assert all(map(scene.reaches, addresses))


@pytest.mark.parametrize(
    ("name", "is_allowed"),
    [
        ("example.org", True),
        ("ExAmPlE.ORG", True),
        ("www.example.org", False),
        ("my-example.org", False),
        ("example.org.example.com", False),
        ("wild.example.org", False),
        ("a.b.c.wild.example.org", True),
        ("notwild.example.org", False),
    ],
)
def test_wildcard_is_one_or_more_whole_labels(scene, name, is_allowed):
    addresses = sites.new_addresses(1, 4)

    with scene.serving(records(name.lower(), addresses)):
        assert scene.connect(name) == dict.fromkeys(addresses, is_allowed)


def test_name_opens_only_the_ports_of_its_rule(scene):
    name, [address] = new_name(), sites.new_addresses(1, 4)

    with (
        scene.serving(records(name, [address])),
        underlay(scene.cluster.lab).call(lambda: socket.create_server(("", 22))),
    ):
        assert scene.connect(name) == passed([address])
        assert not scene.reaches(address, 22)
        assert scene.reaches(address, 22, scene.dns)


def test_npc_serves_each_metric_of_domain_names(scene):
    source = Path(weave_npc.__file__).with_name("metrics.py")
    described = [each.name for each in declared_metrics(source) if "_names_" in each.name]

    page = host(scene.node).run("curl", "-sSf", "http://127.0.0.1:6781/metrics")

    assert sorted(re.findall(r"(?m)^# TYPE (weavenpc_names_\w+)", page)) == sorted(described)
    assert float(re.search(r"(?m)^weavenpc_names_answers_total (.*)", page)[1]) > 0


def test_1_names_grant_no_access_to_dns(scene):
    scene.restrict("mute", [TO_NAMES, TO_NOTHING_ELSE])
    pod = scene.cluster.add_pod("n1", "mute", "mute")

    with scene.serving([]):
        wait_until(lambda: not scene.reaches(scene.dns.address, 53, pod))
        for server in SERVICE.values():
            scene.ask("example.org", server=server)
            with pytest.raises(dns.exception.Timeout):
                scene.ask("example.org", server=server, pod=pod)


def test_2_lookups_are_not_filtered(scene):
    name, addresses = new_name("example.com"), sites.new_addresses(2, 4, sites.FORBIDDEN)

    with scene.serving([*records(name, addresses), f'{name}. 30 IN TXT "text"']):
        assert scene.connect(name) == failed(addresses)
        assert scene.ask(name, "TXT").answer[0][0].strings == (b"text",)


def test_3_only_the_configured_resolvers_count(scene):
    name, addresses = new_name(), in_both_families()
    # The policy lets `job` ask this pod, but it is not behind the Service.
    stranger = scene.cluster.add_pod("n1", "stranger", "dns")

    with coredns.running(inside(stranger), "file zone", records(name, addresses)):
        wait_until(lambda: scene.reaches(stranger.address, 53))
        for server in stranger.addresses:
            assert scene.connect(name, server=server) == failed(addresses)


def test_4_address_is_open_from_the_lookup_until_its_ttl_ends_and_connections_stay(scene):
    name, addresses = new_name(), in_both_families()

    with contextlib.ExitStack() as stack:
        with scene.serving(records(name, addresses, ttl_s=2)):
            assert not any(map(scene.reaches, addresses))
            assert scene.connect(name) == passed(addresses)
            running = [stack.enter_context(scene.opened(each)) for each in addresses]

        # Addresses in use would stay open while the name has them.
        with scene.serving([]):
            wait_until(lambda: not any(map(scene.reaches, addresses)))
        # A change of the policies makes npc judge the running connections again.
        scene.restrict("later", [TO_NOTHING_ELSE])
        pod = scene.cluster.add_pod("n1", "later", "later")
        wait_until(lambda: not scene.reaches(addresses[0], pod=pod))

        for connection in running * 20:
            connection.settimeout(10)
            connection.sendall(b"more")
            assert connection.recv(10) == b"more"
        with scene.serving(records(name, addresses)):
            assert scene.connect(name) == passed(addresses)


def test_5_each_name_below_a_wildcard_has_100_addresses_of_each_family(scene):
    names = {new_name(): in_both_families(100) for _ in range(3)}

    with scene.serving([line for each in names.items() for line in records(*each)]):
        for name, addresses in names.items():
            assert scene.connect(name) == passed(addresses)
        assert all(scene.reaches(each) for addresses in names.values() for each in addresses)


def test_6_ptr_records_do_not_matter(scene):
    name, [allowed, forbidden] = new_name(), sites.new_addresses(2, 4)
    pointers = [
        f"{dns.reversename.from_address(allowed)} 30 IN PTR other.example.com.",
        f"{dns.reversename.from_address(forbidden)} 30 IN PTR {name}.",
    ]

    with scene.serving(records(name, [allowed]) + pointers):
        assert scene.connect(name) == passed([allowed])
        assert scene.ask(dns.reversename.from_address(forbidden), "PTR").answer
        assert not scene.reaches(forbidden)


@pytest.mark.parametrize("kind", resolvers.KINDS)
def test_8_chain_of_cnames_in_one_answer_counts(scene, kind):
    name, edge, last = new_name(), new_name("example.com"), new_name("example.com")
    addresses = in_both_families()
    chain = [f"{name}. 30 IN CNAME {edge}.", f"{edge}. 30 IN CNAME {last}."]

    with scene.serving(chain + records(last, addresses)):
        assert scene.connect(last, kind) == failed(addresses)
        assert scene.connect(name, kind) == passed(addresses)


@pytest.mark.parametrize("how", [signal.SIGSTOP, signal.SIGKILL], ids=["hangs", "is down"])
def test_without_npc_dns_and_known_addresses_work_and_nothing_opens(scene, how):
    known, new = new_name(), new_name()
    known_addresses, new_addresses = in_both_families(), in_both_families()

    with scene.serving(records(known, known_addresses, 300) + records(new, new_addresses)):
        assert scene.connect(known) == passed(known_addresses)
        os.kill(scene.node.service_process("npc").pid, how)
        try:
            assert scene.connect(known) == passed(known_addresses)
            assert scene.connect(new) == failed(new_addresses)
        finally:
            scene.node.kill("npc")
            scene.node.start("npc")

    scene.wait_until_enforced()
    assert all(map(scene.reaches, known_addresses))
