"""How policies judge nodes, Services, gateways and attached namespaces, in both families."""

from __future__ import annotations

import ipaddress
import json
import sys

import pytest

from tests.lab.kubernetes import POLICIES, Cluster
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, traffic

pytestmark = [pytest.mark.lab, pytest.mark.long]

# Each pair has IPv4 first.
RANGES = "10.32.0.0/12", "fd00:32::/64"
NODES = "10.99.0.0/24", "fd99::/64"
N1 = "10.99.0.1", "fd99::1"
BEHIND = "172.29.0.5", "fd00:29::5"
FAMILIES = pytest.mark.parametrize("family", [0, 1], ids=["ipv4", "ipv6"])
SERVE = """
import socket
server = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
print(flush=True)
while True:
    server.accept()[0].close()
"""


@pytest.fixture(scope="module")
def cluster():
    environment = {
        "EXPECT_NPC": "true",
        "WEAVE_POD_SOURCE": "mesh",
        "WEAVE_GATEWAY_PODS": "default/vpn-*=172.29.0.0/24,default/vpn-*=fd00::/8",
    }
    spec = LabSpec("t-node-pol", 2, ",".join(RANGES), environment, host="kubernetes")
    with Lab.create(spec) as lab:
        made = Cluster(lab)
        made.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        for node in lab.nodes():
            second = f"fd99::{node.name[1:]}"
            listed = [{"type": "InternalIP", "address": each} for each in (node.address, second)]
            made.request("PATCH", f"/api/v1/nodes/{node.name}", {"status": {"addresses": listed}})
            node.launch("npc")
        lab.start()
        yield made


@pytest.fixture(scope="module")
def n1(cluster):
    return cluster.lab.node("n1")


@pytest.fixture(scope="module")
def web(cluster):
    return cluster.add_pod("n1", "web", "web")


@pytest.fixture(scope="module")
def hook(cluster):
    cluster.put_policy("hook", {"podSelector": app("hook")})
    pod = cluster.add_pod("n2", "hook", "hook")
    with pod.spawn([sys.executable, "-c", SERVE]) as server:
        server.stdout.readline()
        yield pod
        server.kill()


def app(name):
    return {"matchLabels": {"app": name}}


def blocks(*networks):
    return [{"ipBlock": {"cidr": str(ipaddress.ip_network(each))}} for each in networks]


def allow(cluster, peers):
    cluster.request("PATCH", f"{POLICIES}/hook", {"spec": {"ingress": [{"from": peers}]}})


def run(place, script):
    done = place.exec(["sh", "-ec", script])
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def weave(node, *words):
    done = node.exec(["weave", *words])
    return done.stdout + done.stderr


def pings(source, address, *options):
    return source.exec(["ping", "-n", "-c1", "-W0.5", *options, address]).returncode == 0


def overlay(node, address):
    return json.loads(run(node, f"ip -j route get {address}"))[0]["prefsrc"]


@FAMILIES
def test_node_is_known_by_the_address_of_its_object(cluster, n1, hook, family):
    address = hook.addresses[family]
    explain = "policy", "explain", N1[family], "default/hook", "80"
    sender = f"node n1 ({overlay(n1, address)})"
    # npc reports only the first of many dropped pings, so it must know the sender by then.
    question = "policy", "explain", overlay(n1, address), "default/hook", "80"
    wait_until(lambda: sender in weave(hook.node, *question))

    allow(cluster, blocks(NODES[family]))
    wait_until(lambda: pings(n1, address))
    assert pings(n1, address, "-I", N1[family])
    assert weave(n1, *explain).startswith("allowed")

    allow(cluster, blocks(RANGES[family]))
    wait_until(lambda: not pings(n1, address))
    for node in cluster.lab.nodes():
        assert "fails: ingress denied" in weave(node, "why", "n1", address, "80")
    assert sender in weave(hook.node, "policy", "drops")

    allow(cluster, blocks(overlay(n1, address)))
    wait_until(lambda: pings(n1, address))
    assert weave(hook.node, *explain).startswith("allowed")


@FAMILIES
def test_why_judges_a_client_after_its_masquerade(cluster, n1, web, hook, family):
    ip, service = (("ip", "10.96.0.9"), ("ip6", "fd99::96"))[family]
    allow(cluster, [{"podSelector": app("web")}])
    wait_until(lambda: pings(web, hook.addresses[family]))
    dnat = f"{ip} daddr {service} dnat to {hook.addresses[family]}"
    table = f"""table {ip} proxy {{
        chain pre {{ type nat hook prerouting priority -100; {dnat}; }}
        chain post {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
    }}"""
    run(n1, f"nft '{table}'")

    said = weave(n1, "why", "default/web", service, "80")

    assert "ingress allowed" not in said, said
    for words in ("ingress denied", "node n1", "clusterCIDR", "masqueradeAll"):
        assert words in said, said


def test_strict_egress_includes_the_own_node(cluster, n1):
    cluster.put_policy("shut", {"podSelector": app("shut"), "policyTypes": ["Egress"]})
    pod = cluster.add_pod("n1", "shut", "shut")
    own = [*N1, *(overlay(n1, each) for each in pod.addresses)]

    wait_until(lambda: not any(pings(pod, each) for each in own))
    # The pod has to ask for its gateway, as a virtual machine does.
    run(pod, "ip neighbour flush dev eth0 nud all")
    wait_until(lambda: all(pings(n1, each) for each in pod.addresses))
    assert weave(n1, "policy", "explain", "default/shut", "n1", "10250").startswith("DENIED")

    cluster.request("PATCH", f"{POLICIES}/shut", {"spec": {"egress": [{"to": blocks(*NODES)}]}})
    wait_until(lambda: all(pings(pod, each) for each in own))


def test_attached_namespaces_are_addresses_for_policies(cluster, n1, hook):
    allow(cluster, blocks(*RANGES))
    names = "前端", "后端"
    given = [run(n1, f"ip netns add {name}; weave attach {name}") for name in names]

    def reached(name):
        ping = "ip", "netns", "exec", name, "ping", "-c1", "-W0.5"
        return [n1.exec([*ping, each]).returncode == 0 for each in hook.addresses]

    assert given[0] != given[1]
    wait_until(lambda: all(all(reached(name)) for name in names))
    allow(cluster, [{"namespaceSelector": {}}])
    wait_until(lambda: not any(reached(names[0])))
    for name in names:
        run(n1, f"weave detach {name}; ip netns delete {name}")


@FAMILIES
def test_only_a_chosen_pod_sends_for_another_network(cluster, n1, web, hook, family):
    behind, near, far = BEHIND[family], web.addresses[family], hook.addresses[family]
    allow(cluster, [{"podSelector": app("vpn")}])

    def gateway(name):
        pod = cluster.add_pod("n1", f"{name}-{family}", name)
        run(pod, f"ip link set lo up; ip address add {behind} dev lo")
        run(n1, f"ip route replace {behind} via {pod.addresses[family]}")
        return pod

    def spoofed():
        return run(n1, "nft list counter inet weave spoofed")

    assert not pings(gateway("tenant"), near, "-I", behind)
    for ends in ((behind, near), (near, behind)):
        assert "source guard" in weave(n1, "why", *ends)

    chosen = gateway("vpn")
    wait_until(lambda: pings(chosen, near, "-I", behind) and pings(chosen, far, "-I", behind))
    assert "the connection works" in weave(n1, "why", near, behind)
    n1.stop("router")
    n1.start("router")
    n1.wait_ready()
    assert pings(web, behind)

    # The IPv6 network of the option contains pods and nodes.
    for taken in (far, N1[family], f"{N1[family][:-1]}2"):
        run(chosen, f"ip address add {taken} dev lo")
        before = spoofed()
        assert not pings(chosen, near, "-I", taken)
        assert spoofed() != before


def test_gateway_pod_keeps_its_network_when_the_router_has_lost_its_store(cluster, n1, web):
    behind, chosen = "172.29.0.99", cluster.add_pod("n1", "vpn-old", "vpn")
    run(chosen, f"ip link set lo up; ip address add {behind} dev lo")
    run(n1, f"ip route replace {behind} via {chosen.address}")
    wait_until(lambda: pings(web, behind))

    n1.kill("router")
    for path in (n1.layout.state_dir / "router").glob("state.db*"):
        path.unlink()
    n1.start("router")
    n1.wait_ready()

    wait_until(lambda: pings(web, behind))


def test_restarts_of_npc_cost_no_packet_and_no_policy(cluster, n1, web, hook):
    stranger, node = cluster.add_pod("n1", "stranger", "other"), hook.node
    allow(cluster, [{"podSelector": app("web")}, *blocks(*NODES)])

    def verdicts_hold():
        return all(
            pings(n1, each) and pings(web, each) and not pings(stranger, each)
            for each in hook.addresses
        )

    def restart(end, status, **variables):
        end("npc")
        node.start("npc", environment={"WEAVE_POD_SOURCE": "api", **variables})
        wait_until(lambda: status in weave(node, "policy", "verify"))
        assert verdicts_hold()

    status = {"podIPs": [{"ip": each} for each in web.addresses]}
    cluster.request("PATCH", "/api/v1/namespaces/default/pods/web", {"status": status})
    wait_until(verdicts_hold)
    with traffic.flowing([(web, hook), (hook, web)], 0.02) as counted:
        restart(node.kill, "has all policy rules")
        # Nothing listens on this port of the lab's API server.
        restart(node.stop, "waiting for the API server", WEAVE_KUBE_API_SERVER="10.99.0.254:1")
        node.kill("gossip")
        restart(node.kill, "has all policy rules")
        counts = counted()
    node.start("gossip")

    assert all(each.sent and not each.lost for each in counts), counts
