"""With default values, egress policies keep a pod from its own node, and the tools follow."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import threading

import pytest
import yaml

from cli.tests.suggesting import service
from tests.lab.kubernetes import API as SERVER
from tests.lab.kubernetes import PODS, POLICIES, Cluster, pod_object
from tests.lab.record.test_record import records
from tests.lab.spaces import exchange, host, inside
from tests.waiting import wait_until
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.suggestion import Wishes, suggest
from weave_lab import Lab, LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.long]

GROUP = "/apis/policy.networking.k8s.io"
CLUSTER_POLICIES = f"{GROUP}/v1alpha2/clusternetworkpolicies"
# Each pair has IPv4 first.
N1, N2 = ("10.99.0.1", "fd99::1"), ("10.99.0.2", "fd99::2")
# The ClusterIPs of two API servers, and the node of each.
API = {"10.96.0.1": N1[0], "fd00:96::1": N1[1], "10.96.0.2": N2[0], "fd00:96::2": N2[1]}
# As node-local-dns has them: on a device of its own, and without conntrack.
CACHES = "169.254.20.10", "10.96.0.10", "fd00:96::10"
KUBELET, API_PORT, HOST_PORT, DNS = 10250, 6443, 8080, 53
NODE_RULES = """table inet proxy {{
  chain services {{
    type nat hook prerouting priority dstnat
    {services}
  }}
  chain to-cache {{
    type filter hook prerouting priority raw
    ip daddr {{ 169.254.20.10, 10.96.0.10 }} th dport 53 notrack
    ip6 daddr fd00:96::10 th dport 53 notrack
  }}
  chain from-cache {{
    type filter hook output priority raw
    ip saddr {{ 169.254.20.10, 10.96.0.10 }} th sport 53 notrack
    ip6 saddr fd00:96::10 th sport 53 notrack
  }}
}}"""


def family_of(address):
    return socket.AF_INET6 if ":" in address else socket.AF_INET


@contextlib.contextmanager
def listening(space, *ports):
    """The kernel completes each handshake."""
    options = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 4096}
    with contextlib.ExitStack() as stack:
        for port in ports:
            stack.enter_context(
                space.call(lambda p=port: socket.create_server(("::", p), **options))
            )
        yield


@contextlib.contextmanager
def echoing(space, address):
    opened = space.call(lambda: socket.socket(family_of(address), socket.SOCK_DGRAM))
    opened.bind((address, DNS))

    def echo():
        with contextlib.suppress(OSError, TypeError):
            while True:
                opened.sendto(*opened.recvfrom(512))

    thread = threading.Thread(target=echo, daemon=True)
    thread.start()
    with opened:
        yield
        # It wakes the thread, although it reports an error.
        with contextlib.suppress(OSError):
            opened.shutdown(socket.SHUT_RD)
        thread.join()


def prepare(made, node, addresses):
    listed = [{"type": "InternalIP", "address": each} for each in addresses]
    made.request("PATCH", f"/api/v1/nodes/{node.name}", {"status": {"addresses": listed}})
    space = host(node)
    # Not each kernel has dummy devices.
    space.run("ip", "link", "add", "nodelocaldns", "type", "bridge")
    space.run("ip", "link", "set", "nodelocaldns", "up")
    for address in CACHES:
        space.run("ip", "address", "add", address, "dev", "nodelocaldns", "nodad")
    rules = (
        f"ip6 daddr {ip} tcp dport 443 dnat ip6 to [{to}]:{API_PORT}"
        if ":" in ip
        else f"ip daddr {ip} tcp dport 443 dnat ip to {to}:{API_PORT}"
        for ip, to in API.items()
    )
    space.run("nft", NODE_RULES.format(services="\n".join(rules)))
    shutil.copy("/usr/lib/cni/portmap", node.layout.bin_dir)
    node.launch("npc")


@contextlib.contextmanager
def running_cluster(name):
    environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh", "WEAVE_RECORD": "*"}
    environment["WEAVE_CHAIN"] = "portmap"
    spec = LabSpec(name, 2, "10.32.0.0/12,fd00:32::/64", environment, host="kubernetes")
    with Lab.create(spec) as lab, contextlib.ExitStack() as stack:
        made = Cluster(lab)
        made.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        made.request("POST", GROUP, {"metadata": {"name": "v1alpha2"}})
        for node, addresses in zip(lab.nodes(), (N1, N2), strict=True):
            prepare(made, node, addresses)
            stack.enter_context(listening(host(node), KUBELET, API_PORT, DNS))
        for address in CACHES:
            stack.enter_context(echoing(host(lab.node("n1")), address))
        lab.start()
        yield made


@pytest.fixture(scope="module")
def cluster():
    with running_cluster("t-own-node") as made:
        yield made


@pytest.fixture(scope="module")
def n1(cluster):
    return cluster.lab.node("n1")


def connects(space, address, port, timeout_s=0.2):
    with contextlib.suppress(TimeoutError):
        space.call(lambda: socket.create_connection((address, port), timeout_s)).close()
        return True
    return False


def resolves(space, address, timeout_s=0.2):
    with space.call(lambda: socket.socket(family_of(address), socket.SOCK_DGRAM)) as opened:
        opened.settimeout(timeout_s)
        opened.sendto(b"query", (address, DNS))
        with contextlib.suppress(TimeoutError):
            return opened.recv(512) == b"query"
    return False


def weave(node, *words, stdin=None):
    done = node.exec(["weave", *map(str, words)], stdin=stdin)
    return done.stdout + done.stderr


def selecting(app):
    return {"podSelector": {"matchLabels": {"app": app}}}


def shut_plainly(cluster, app):
    cluster.put_policy(app, selecting(app) | {"policyTypes": ["Egress"]})
    return f"NetworkPolicy default/{app}"


def shut_by_admin(cluster, app):
    deny = {"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]}
    subject = {"pods": selecting(app) | {"namespaceSelector": {}}}
    spec = {"tier": "Admin", "priority": 1, "subject": subject, "egress": [deny]}
    cluster.request("POST", CLUSTER_POLICIES, {"metadata": {"name": app}, "spec": spec})
    return f"ClusterNetworkPolicy {app}"


def own_addresses(node, pod):
    """The addresses of the Node, those in the overlay, and those of the cache."""
    routes = (host(node).ip_json("route", "get", each)[0] for each in pod.addresses)
    return [*N1, *(each["prefsrc"] for each in routes), *CACHES]


@pytest.mark.parametrize("shut", [shut_plainly, shut_by_admin])
def test_isolated_pod_reaches_nothing_on_its_node_but_the_node_reaches_it(cluster, n1, shut):
    app = shut.__name__.replace("_", "-")
    port = HOST_PORT + (shut is shut_by_admin)
    mapping = {"hostPort": port, "containerPort": 80, "protocol": "tcp"}
    pod, other = cluster.add_pod("n1", app, app), cluster.add_pod("n1", f"{app}-2", "x", [mapping])
    calls = [(each, KUBELET) for each in own_addresses(n1, pod)]
    calls += [(each, 443) for each in API] + [(each, port) for each in N1]
    space = inside(pod)

    with listening(inside(other), 80), listening(space, 80):
        wait_until(lambda: all(connects(space, *each) for each in calls))
        assert all(resolves(space, each, 5) for each in CACHES)

        policy = shut(cluster, app)

        wait_until(lambda: not connects(space, *calls[0]))
        assert [each for each in calls if connects(space, *each)] == []
        assert [each for each in CACHES if resolves(space, each)] == []
        # The pod has to ask for its gateway again before it can answer a probe.
        space.run("ip", "neighbour", "flush", "dev", "eth0", "nud", "all")
        assert all(connects(host(n1), each, 80, 5) for each in pod.addresses)
        assert "the connection works" in weave(n1, "why", "n1", f"default/{app}", 80)
    for asked in (("n1", KUBELET), ("fd00:96::1", 443), *((each, "53/udp") for each in CACHES)):
        said = weave(n1, "why", f"default/{app}", *asked)
        assert "fails: egress denied" in said, said
        assert policy in said, said
        assert "no node has" not in said, said


def test_gateway_and_link_local_addresses_are_no_way_around(cluster, n1):
    shut_plainly(cluster, "local")
    pod = cluster.add_pod("n1", "local", "local")
    space = inside(pod)
    gateways = [space.ip_json(f"-{n}", "route", "show", "default")[0]["gateway"] for n in (4, 6)]
    link = host(n1).ip_json("route", "get", pod.address)[0]["dev"]
    host(n1).run("ip", "address", "add", "fe80::76/64", "dev", link, "nodad")
    space.run("ip", "route", "replace", "fe80::76", "dev", "eth0")

    def reached():
        scoped = (f"{e}%eth0" if e.startswith("fe80") else e for e in (*gateways, "fe80::76"))
        return [each for each in scoped if connects(space, each, KUBELET)]

    assert reached() == []
    # The table knows the pod only by its other addresses.
    space.run("ip", "address", "add", "fe80::77/64", "dev", "eth0", "nodad")
    assert reached() == []


def test_suggested_rules_keep_the_api_server_and_the_dns_cache(cluster, n1):
    space = inside(cluster.add_pod("n1", "app", "app"))

    def works():
        return (
            all(connects(space, each, 443) for each in API)
            and all(resolves(space, each) for each in CACHES)
            and all(connects(space, each, DNS) for each in CACHES)
        )

    def recorded():
        links = join(records(cluster), "default").links
        return {e.destination.address for e in links if e.source.name == "app" and e.connections}

    wait_until(works)
    wait_until(lambda: recorded() == {*N1, *N2, *CACHES}, state=recorded)
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    closed = {"metadata": {"name": "app"}, "spec": selecting("app") | {"policyTypes": ["Egress"]}}
    text = json.dumps(head | closed)
    broken = weave(n1, "policy", "dry-run", "--recorded", "-", stdin=text)
    for place in (f"node n1:{API_PORT}", f"node n2:{API_PORT}", "node n1:53/UDP"):
        assert place in broken, broken
    assert "DNS cache of their node at 169.254.20.10" in weave(
        n1, "policy", "dry-run", "-", stdin=text
    )

    facts = Facts(node_addresses={*N1, *N2})
    facts.add_pod(pod_object("n1", "app", "app") | {"status": {}})
    facts.add_api_server({"endpoints": [{"addresses": [*N1, *N2]}], "ports": [{"port": API_PORT}]})
    service(facts, "kube-system", "kube-dns", {}, DNS, DNS, clusterIPs=CACHES[1:])
    made = suggest(join(records(cluster), "default"), facts, Wishes(["default"]))
    [policy] = (e for e in yaml.safe_load_all(made.text()) if e["metadata"]["name"].endswith("app"))
    cluster.request("POST", POLICIES, policy)

    wait_until(lambda: not connects(space, N1[0], KUBELET))
    wait_until(works)
    for asked in (("10.96.0.1", 443), (CACHES[0], DNS), (CACHES[1], "53/udp")):
        done = n1.exec(["weave", "why", "default/app", *map(str, asked)])
        assert done.returncode == 0, done.stdout
        assert "egress allowed by rule" in done.stdout, done.stdout


def test_former_behaviour_is_an_option_and_its_end_cuts_only_forbidden_connections(cluster, n1):
    def restart(**variables):
        n1.stop("npc")
        n1.start("npc", environment=variables)
        wait_until(lambda: "has all policy rules" in weave(n1, "policy", "verify"))

    restart(WEAVE_STRICT_NODE_EGRESS="false")
    allowed = {"ports": [{"port": 7001}]}
    cluster.put_policy("old", selecting("old") | {"policyTypes": ["Egress"], "egress": [allowed]})
    space = inside(cluster.add_pod("n1", "old", "old"))

    with contextlib.ExitStack() as stack:

        def connection(client, server, address, port):
            opened = server.call(lambda: socket.create_server((address, port), family=family))
            stack.enter_context(opened)
            near = client.call(lambda: socket.create_connection((address, port), 5))
            return stack.enter_context(near), stack.enter_context(opened.accept()[0])

        kept, cut = [], []
        for own, address in zip(N1, n1.pod("old").addresses, strict=True):
            family = family_of(own)
            kept += connection(space, host(n1), own, 7001), connection(host(n1), space, address, 80)
            cut.append(connection(space, host(n1), own, 7002))

        restart(WEAVE_STRICT_NODE_EGRESS="true")

        for ends in cut:
            wait_until(lambda ends=ends: not delivers(*ends))
        for near, far in kept:
            far.settimeout(5)
            exchange(near, far)


def test_node_reports_a_policy_for_only_its_host_pods_although_the_mesh_lacks_them(cluster, n1):
    exporter = pod_object("n1", "exporter", "exporter")
    exporter["spec"]["hostNetwork"] = True
    cluster.request("POST", PODS, exporter)
    cluster.put_policy("exporter", selecting("exporter"))
    words = "selects only pods with hostNetwork"
    events = ["curl", "-sk", "-HAuthorization: Bearer a-token", f"{SERVER}/api/v1/events"]

    wait_until(lambda: words in n1.exec(events).stdout)
    assert f"NetworkPolicy default/exporter: it {words}" in weave(n1, "status")

    cluster.add_pod("n2", "exporter-2", "exporter")
    wait_until(lambda: words not in weave(n1, "status"))


def delivers(near, far):
    far.settimeout(0.2)
    near.sendall(b"x")
    with contextlib.suppress(TimeoutError):
        return bool(far.recv(1))
    return False
