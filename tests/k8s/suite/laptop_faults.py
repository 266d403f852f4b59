"""`kubectl weave` finds real faults, with encryption and `web.enabled`. It runs each night."""

import base64
import contextlib
import json
import socketserver
import tarfile
import threading
import time

import dns.message
import dns.rrset
import pytest

from tests.k8s import proxy
from tests.k8s.agents import CHART, wait_ready
from tests.k8s.cluster import HOST, PODS, ROOT, wait
from tests.k8s.plugin import (
    SYSTEM,
    finish,
    page,
    plugin,
    read_until,
    results,
    started,
    wait_until_clean,
    wait_until_healthy,
)
from tests.k8s.workload import deploy, is_ready, remove
from weave_cli.cluster.check import OPTIONAL

VALUES = {
    "encryption": "on",
    "web": {"enabled": True},
    "image": {"pullSecrets": ["registry"]},
    "extraEnv": [{"name": "INNOCENT", "value": "planted-in-a-variable"}],
    "podAnnotations": {"example.com/note": "planted-in-an-annotation"},
}


def apply_chart(cluster):
    words = "template", "weave-net", str(ROOT / CHART), "-f-"
    cluster.kubectl("apply", "-f-", stdin=cluster.helm(*words, stdin=json.dumps(VALUES)))


@pytest.fixture(scope="module", autouse=True)
def installed(cluster):
    """The cluster also gets a DNS server that knows the Services."""

    class Names(socketserver.DatagramRequestHandler):
        def handle(self):
            answer = dns.message.make_response(dns.message.from_wire(self.packet))
            name = answer.question[0].name
            service, namespace, *_ = name.to_text().split(".")
            found = cluster.get("service", service, "-n", namespace)["spec"]["clusterIP"]
            answer.answer.append(dns.rrset.from_text(name, 5, "IN", "A", found))
            self.wfile.write(answer.to_wire())

    for node in cluster.nodes:
        with (node.folder / "kubelet.yaml").open("a") as settings:
            settings.write(f"clusterDNS: [{HOST}]\n")
        cluster.restart_kubelet(node)
    apply_chart(cluster)
    wait_ready(cluster, timeout_s=300)
    proxy.start(cluster, "iptables")
    deploy(cluster, "probed", 3, probed=True)
    web = "pods", *SYSTEM, "-l", "app=weave-net-web"
    wait("the page runs", lambda: any(map(is_ready, cluster.get(*web)["items"])), 120)
    with socketserver.ThreadingUDPServer((HOST, 53), Names) as server:
        threading.Thread(target=server.serve_forever).start()
        yield
        server.shutdown()


@pytest.fixture(autouse=True)
def healthy(cluster):
    wait_until_clean(cluster)
    wait_until_healthy(cluster)


@contextlib.contextmanager
def dropping(node, *matches):
    rules = "".join(f"{each} drop; " for each in matches)
    hook = "type filter hook prerouting priority -450"
    node.exec("nft", f"table inet planted {{ chain early {{ {hook}; {rules} }}; }}")
    try:
        yield
    finally:
        node.exec("nft", "delete table inet planted")


@contextlib.contextmanager
def frozen_npc(node):
    pid = node.exec("pgrep", "-f", "^python3 .*weave_npc").split()
    node.exec("kill", "-STOP", *pid)
    try:
        yield
    finally:
        node.exec("kill", "-CONT", *pid)


def only(*names):
    return [f"--skip={each}" for each in OPTIONAL if each not in names]


def failed(text):
    return {name for name, word in results(text).items() if word == "FAIL"}


def test_all_checks_pass(cluster):
    status, text = plugin(cluster, "check")

    assert (status, list(results(text).values())) == (0, ["ok"] * 14)


def test_check_names_the_rule_between_two_pods(cluster):
    with dropping(cluster.nodes[2], 'iifname "veth*" tcp dport 28080'):
        status, text = plugin(cluster, "check", *only("mtu"))

    assert (status, failed(text), results(text)["mtu"]) == (1, {"pairs"}, "?")
    assert text.count("why: The connection fails") == 3


def test_check_finds_faults_that_small_unicast_packets_miss(cluster):
    kinds = "meta length > 1300", "udp dport 53", "ip daddr { 239.0.0.0/8, 10.43.0.0/16 }"

    with dropping(cluster.nodes[1], *(f'iifname "veth*" {each}' for each in kinds)):
        status, text = plugin(cluster, "check")

    assert (status, failed(text)) == (1, {"mtu", "dns", "multicast", "service", "api-server"})
    assert "why: The connection fails" in text.partition("FAIL  service")[0]


def test_check_finds_faults_with_a_node_at_one_end(cluster):
    node = cluster.nodes[0]
    hook = "type filter hook output priority 0"
    rule = f"ip daddr {PODS} tcp dport 28080 tcp flags & (syn|ack) == syn drop"
    kinds = "tcp dport 10250", "tcp dport 443"
    names = "node-to-pod", "pod-to-node", "api-server"

    node.exec("nft", f"table inet site {{ chain out {{ {hook}; {rule}; }}; }}")
    with dropping(cluster.nodes[1], *(f'iifname "veth*" {each}' for each in kinds)):
        status, text = plugin(cluster, "check", "--patience=3", *only(*names))
    node.exec("nft", "delete table inet site")

    assert (status, failed(text)) == (1, set(names))
    assert "chain inet site out" in text
    assert "chain inet planted early" in text.partition("FAIL  pod-to-node")[2]


def test_check_finds_a_node_port_that_is_closed(cluster):
    with dropping(cluster.nodes[1], "tcp dport 30000-32767 tcp flags syn"):
        status, text = plugin(cluster, "check", "--patience=5", *only("nodeport"))

    assert (status, failed(text)) == (1, {"nodeport"})
    assert "node1 to the NodePort of node2" in text


def test_check_runs_on_a_node_whose_cpu_is_all_requested(cluster):
    """A LimitRange makes the pods request some, and then the kubelet refuses one."""
    limits = {"limits": [{"type": "Container", "min": {"cpu": "5m"}}]}
    minimum = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "a"}, "spec": limits}
    others = cluster.get("pods", "-A", "--field-selector=spec.nodeName=node2")["items"]
    asked = [c["resources"].get("requests", {}) for p in others for c in p["spec"]["containers"]]
    used = sum(int(each.get("cpu", "0m").removesuffix("m")) for each in asked)
    whole = int(cluster.get("node", "node2")["status"]["allocatable"]["cpu"]) * 1000
    deploy(cluster, "filler", 1, nodeName="node2")
    cluster.kubectl("set", "resources", "deployment/filler", f"--requests=cpu={whole - used}m")
    cluster.kubectl("rollout", "status", "deployment/filler", "--timeout=90s")

    free, _ = plugin(cluster, "check", *only())
    cluster.kubectl("create", *SYSTEM, "-f-", stdin=json.dumps(minimum))
    status, text = plugin(cluster, "check", *only())

    cluster.kubectl("delete", *SYSTEM, "limitrange", "a")
    remove(cluster, "filler")
    assert (free, status, failed(text)) == (0, 2, set())
    assert "node2, whose kubelet refuses the pod (OutOfcpu)" in text


def test_check_finds_a_policy_that_is_not_enforced(cluster):
    with started(cluster, "check", "--timeout=40", *only("mtu", "service", "policy")) as check:
        read_until(check, "ok +mtu")
        with frozen_npc(cluster.nodes[1]):
            status, text = finish(check)

    assert (status, failed(text)) == (1, {"policy"})
    assert "passes, although the policy" in text


def test_check_does_not_blame_the_network_for_a_foreign_policy(cluster):
    spec = {"podSelector": {}, "ingress": [{}]}
    kind = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    policy = json.dumps(kind | {"metadata": {"name": "all"}, "spec": spec})
    cluster.kubectl("create", *SYSTEM, "-f-", stdin=policy)

    status, text = plugin(cluster, "check", *only("policy"))

    cluster.kubectl("delete", *SYSTEM, "networkpolicy", "all")
    assert (status, results(text)["policy"]) == (2, "?")
    assert "kube-system/all" in text


def test_check_names_the_reason_why_a_pod_does_not_start(cluster):
    with frozen_npc(cluster.nodes[1]):
        status, text = plugin(cluster, "check", "--timeout=45", *only())

    assert (status, failed(text), results(text)["pairs"]) == (1, {"agents", "pods"}, "?")
    assert "node2: check: ContainerCreating" in text


def test_page_has_connections_and_problems_of_all_nodes(cluster):
    def seen():
        rows = str(page(url, f"flows/0/{int(time.time()) + 60}"))
        return all(f"node {node.name}" in rows for node in cluster.nodes)

    with started(cluster, "web") as web:
        url = read_until(web, "http://.*/")
        wait("the page has connections of all nodes", seen, 180)
        other = next(n for n in cluster.nodes if n.name == page(url)["nodes"][1]["name"])
        with frozen_npc(other):
            told = f"'part': '{other.name}', 'text': 'npc:"
            wait("the page names the fault", lambda: told in str(page(url)["problems"]))
        wait("the fault is gone", lambda: not page(url)["problems"], 120)


def test_certificates_survive_another_apply(cluster):
    secret = "secret", *SYSTEM, "weave-net-web-certificates"
    before = cluster.get(*secret)["data"]

    apply_chart(cluster)
    cluster.kubectl("rollout", "restart", *SYSTEM, "deployment/weave-net-web")
    cluster.kubectl("rollout", "status", *SYSTEM, "deployment/weave-net-web")

    assert cluster.get(*secret)["data"] == before


def test_report_has_no_secret(cluster, tmp_path):
    def log():
        return cluster.kubectl("logs", *SYSTEM, "deployment/weave-net-web")

    cluster.kubectl("annotate", "node", "node1", "example.com/join=planted-on-a-node")
    wait("the page has its key", log)
    stored = [v for each in cluster.get("secrets", *SYSTEM)["items"] for v in each["data"].values()]
    secrets = [b"planted-", log().split("/")[3].encode(), *map(str.encode, stored)]

    status, _ = plugin(cluster, "report", "-o", str(tmp_path / "report.tgz"))

    with tarfile.open(tmp_path / "report.tgz") as archive:
        files = {each.name: archive.extractfile(each).read() for each in archive}
    whole = b"".join(files.values())
    assert (status, files["weave-report/missing.txt"]) == (0, b"")
    assert all(each in whole for each in (b"The page: http", b"INNOCENT", b"Our name is"))
    assert json.loads(files["weave-report/node3/report.json"])["Ready"]
    assert [each for each in (*secrets, *map(base64.b64decode, stored)) if each in whole] == []


def test_dead_node_is_named_and_the_others_are_checked(cluster):
    cluster.power_off(cluster.nodes[0])

    status, text = plugin(cluster, "check", "--timeout=30", *only())

    assert (status, results(text)["agents"], results(text)["pairs"]) == (1, "FAIL", "?")
    assert "6 of 6 TCP connections, over 2 of 6 paths" in text
    assert "not checked: node1" in text
