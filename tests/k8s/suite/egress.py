"""The steps of docs/egress.md, and what they promise under pod churn and with killed agents."""

import contextlib
import json
import random
import re
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from tests.k8s import cluster_dns, enclosure, figures, lasting_clients, proxy
from tests.k8s.agents import CHART, agents, install, kill_processes, wait_ready, weave
from tests.k8s.cluster import BRIDGE, ROOT, ClusterError, run, wait
from tests.k8s.conformance.suites import cluster_policy_definition
from tests.k8s.residue import clean_helm_uninstall, cleaning_up
from tests.k8s.suite.policies import output_of
from tests.k8s.traffic import PORT
from tests.k8s.workload import IMAGE, address, deploy, running
from tests.kernel.namespaces import Netns
from tests.outside import coredns, sites

EGRESS = "192.0.2.10"
EXAMPLE_ORG = "198.18.0.255"
FIRST_CONNECTIONS = 1000
DAILY_S = 600
PAGE = (ROOT / "docs" / "egress.md").read_text().partition("\n## Set it up")[2].split("\n## ")[0]
# Each begins with a comment that names it.
FILES = dict(re.findall(r"```\w+\n# (\S+)\n(.*?)```", PAGE, re.DOTALL))
CALLER = (ROOT / "tests/outside/caller.py").read_text()
# `builds` has the policy of `shop`, but no egress address. Each calls one half of the sites.
FIRST_SITE = {"shop": 0, "builds": 128}
CONNECT = """
import socket, sys
try:
    socket.create_connection((sys.argv[1], int(sys.argv[2])), 0.9)
    print("connected")
except TimeoutError:
    print("failed")
"""


@dataclass(frozen=True)
class Call:
    pod: str
    start: float
    end: float
    name: str
    result: str


@pytest.fixture(scope="module")
def visits(cluster):
    """An installed cluster with DNS. The sites are behind the nodes' default gateway."""
    plugins = coredns.numbered("example.org", sites.ALLOWED, 5)
    plugins += coredns.numbered("example.com", sites.FORBIDDEN, 5)
    records = [f"example.org. 30 IN A {EXAMPLE_ORG}", "example.com. 30 IN A 198.19.0.255"]
    run("ip", "route", "replace", EGRESS, "dev", BRIDGE)
    with contextlib.ExitStack() as stack:
        stack.enter_context(cleaning_up(cluster))
        install(cluster, {})
        proxy.start(cluster, "nftables")
        stack.callback(proxy.stop, cluster)
        with (
            cluster_dns.running(cluster, cluster.nodes[0], plugins, records),
            sites.serving(Netns(enclosure.PATH.name)) as found,
        ):
            for name in FIRST_SITE:
                cluster.kubectl("create", "namespace", name)
            idle = pod_spec("shop", ["sleep", "infinity"]) | {"nodeName": cluster.nodes[0].name}
            apply(cluster, "v1", "Pod", "shop", "web", idle)
            cluster.kubectl("wait", "-n", "shop", "--for=condition=Ready", "pod/web")
            lookup = "exec", "-n", "shop", "web", "--", "getent", "hosts", "example.org"
            wait("DNS works", lambda: cluster.kubectl(*lookup, check=False))
            yield found
            cluster.kubectl("delete", "namespace", *FIRST_SITE)
            cluster.kubectl("delete", "clusternetworkpolicies", "--all", check=False)
        for node in cluster.nodes:
            stop_keepalived(node)
        clean_helm_uninstall(cluster)


def test_steps_of_the_page_lead_to_a_working_cluster(cluster, visits, tmp_path, monkeypatch):
    # There kubectl finds the plugin.
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    assert connects(cluster, "example.com")
    assert visits[-1].client == cluster.nodes[0].address
    for name, text in FILES.items():
        (tmp_path / Path(name).name).write_text(text)
    for node in cluster.nodes[1:]:
        start_keepalived(cluster, node)
        wait("a node has the address", partial(holder, cluster))

    for kind, block in re.findall(r"```(sh|text)\n(.*?)```", PAGE, re.DOTALL):
        if kind == "sh":
            said = output_of(cluster, f"set -e; cd {tmp_path}; {local(block)} echo done")
            assert said.endswith("done\n"), said
        for step in block.removeprefix("$ ").split("\n$ ") if kind == "text" else ():
            wait_until_printed(cluster, *step.split("\n", 1))

    assert connects(cluster, "example.org")
    assert visits[-1] == sites.Visit(EGRESS, EXAMPLE_ORG)
    assert not connects(cluster, "example.com")


@pytest.mark.timeout(2 * DAILY_S)
def test_lasting_clients_lose_no_request_to_changed_entries_or_a_rollout(cluster, visits, tmp_path):
    """nginx and Java look their names up once. These have a TTL of five seconds."""
    clients, outside = lasting_clients, Netns(enclosure.PATH.name)
    shop, builds = (idle_pod(cluster, name) for name in FIRST_SITE)
    cluster.kubectl(
        "apply", "-f", "-", stdin=FILES["policy.yaml"].replace("443", str(clients.PORT))
    )
    spec = {
        "type": "NodePort",
        "selector": {"app": "idle"},
        "ports": [{"port": 80, "nodePort": 30080}],
    }
    apply(cluster, "v1", "Service", "shop", "idle", spec)
    through_nginx = partial(clients.get, outside, holder(cluster).address, 30080)
    of_builds = partial(clients.get, builds, "198.18.200.1", clients.PORT, 0.3)
    entries = [{"namespace": name, "addresses": [EGRESS]} for name in ("builds", "shop")]

    with contextlib.ExitStack() as stack:
        start = stack.enter_context
        start(clients.web_server(outside))
        start(clients.nginx(shop.path, tmp_path, "1-1.example.org"))
        of_java = start(clients.java(shop.path, tmp_path, "1-2.example.org"))
        wait("both clients work", lambda: through_nginx() == EGRESS and of_java.read_text(), 60)
        of_nginx, changed = (
            start(clients.repeating(through_nginx)),
            start(clients.repeating(of_builds)),
        )
        forbidden = start(
            clients.repeating(partial(clients.get, shop, "198.19.1.1", clients.PORT, 0.3))
        )
        spaces = (Netns(node.netns) for node in cluster.nodes)
        queues = [start(clients.repeating(partial(clients.has_queue, each))) for each in spaces]
        began, before = time.monotonic(), {each["metadata"]["uid"] for each in agents(cluster)}
        for step, wanted in enumerate((entries, entries[1:]), 1):
            time.sleep(max(0, began + step * DAILY_S / 5 - time.monotonic()))
            values = json.dumps({"egress": wanted})
            upgrade = "upgrade", "weave-net", str(ROOT / CHART), "--reuse-values", "-f", "-"
            cluster.helm(*upgrade, stdin=values)
        time.sleep(max(0, began + DAILY_S / 2 - time.monotonic()))
        assert {each["metadata"]["uid"] for each in agents(cluster)} == before
        for verb in ("restart", "status"):
            cluster.kubectl("rollout", verb, "-n", "kube-system", "daemonset/weave-net")
        time.sleep(max(0, began + DAILY_S - time.monotonic()))

    cluster.kubectl("apply", "-f", "-", stdin=FILES["policy.yaml"])
    cluster.kubectl("delete", "pods,services", "-A", "--field-selector=metadata.name=idle")
    from_java, own = Counter(of_java.read_text().splitlines()), cluster.nodes[0].address
    pauses = changed.lengths_s(lambda result: result not in (own, EGRESS))
    figures.note("requests through NodePort and nginx", str(dict(of_nginx)))
    figures.note("requests of Java", str(dict(from_java)))
    figures.note("forbidden connections", str(dict(forbidden)))
    figures.note("pauses of the changed entry, in seconds", str(pauses))
    figures.note("seconds without npc", str([each.lengths_s(lambda x: not x) for each in queues]))
    assert [(each, round(at - began)) for each, at, _ in of_nginx.runs if each != EGRESS] == []
    assert list(from_java) == [EGRESS]
    assert min(of_nginx[EGRESS], from_java[EGRESS]) > DAILY_S
    assert list(forbidden) == [repr(TimeoutError("timed out"))]
    assert [result for result, *_ in changed.runs if result in (own, EGRESS)] == [own, EGRESS, own]


def test_7_names_of_pods_and_headless_services_count_and_cluster_ips_do_not(cluster, visits):
    for name in ("single", "headless", "virtual"):
        deploy(cluster, name, 1)
        spec = {"selector": {"app": name}, "ports": [{"port": PORT}]}
        spec |= {"clusterIP": "None"} if name == "headless" else {}
        apply(cluster, "v1", "Service", "default", name, spec)
    pod = f"{address(running(cluster, 'single')[0]).replace('.', '-')}.default.pod.cluster.local"
    headless, virtual = (f"{each}.default.svc.cluster.local" for each in ("headless", "virtual"))
    assert not connects(cluster, pod, PORT)

    rule = {"action": "Accept", "to": [{"domainNames": [pod, headless, virtual]}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [rule]}
    apply(cluster, "policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy", "", "inner", spec)

    wait("the name of the pod is allowed", lambda: connects(cluster, pod, PORT))
    assert connects(cluster, headless, PORT)
    assert not connects(cluster, virtual, PORT)
    cluster.kubectl("delete", "clusternetworkpolicy", "inner")
    cluster.kubectl("delete", "services,deployments", "single", "headless", "virtual")


@pytest.mark.timeout(1200)
def test_promises_hold_under_churn_and_with_killed_agents_and_gateways(cluster, visits, tmp_path):
    cluster.kubectl("apply", "-f", "-", stdin=FILES["policy.yaml"].replace("shop", "builds"))
    first, second, third = cluster.nodes
    assert holder(cluster) == second
    with capturing(tmp_path) as packets, churning(cluster, tmp_path) as replaced:
        for module in ("weave_router", "weave_gossip", "weave_ipam", "weave_cni_shim"):
            kill_and_wait(cluster, module)
        killed = time.time()
        kill_and_wait(cluster, "weave_npc")
        without_npc = killed, time.time()

        failovers = [failover(cluster, visits, lambda: cluster.power_off(second))]
        cluster.power_on(second)
        wait("the node is back", partial(has_all_rules, cluster, second), 240)
        proxy.start(cluster, "nftables", [second])
        start_keepalived(cluster, second)
        wait_ready(cluster)
        failovers.append(failover(cluster, visits, lambda: stop_keepalived(third)))
        wait("enough calls", lambda: len(firsts(tmp_path, without_npc)) >= FIRST_CONNECTIONS, 300)

    tried = firsts(tmp_path, without_npc)
    forbidden = Counter(each.result for each in calls(tmp_path) if each.name.endswith(".com"))
    of_shop = Counter(source for source, site in packets if is_of_shop(site))
    figures.note("first connections to an allowed name", str(Counter(e.result for e in tried)))
    figures.note("connections to a forbidden name", str(forbidden))
    figures.note("sources of the packets of `shop`", str(of_shop))
    figures.note("replaced pods", str(len(replaced)))
    figures.note("failover: power cut, keepalived stopped", str([round(s, 1) for s in failovers]))
    assert [each for each in tried if each.result != "connected"] == []
    assert forbidden["failed"] >= 100
    assert not forbidden["connected"]
    assert [each for each in packets if sites.is_forbidden(each[1])] == []
    assert list(of_shop) == [EGRESS]
    assert {each.client for each in visits[1:] if is_of_shop(each.site)} == {EGRESS}
    assert {source for source, site in packets if not is_of_shop(site)} == {
        first.address,
        third.address,
    }


def local(commands):
    """The commands of the page, with files in place of downloads."""
    commands = re.sub(r"https://\S+", str(cluster_policy_definition()), commands)
    return re.sub(r"oci://\S+ --version \S+", str(ROOT / CHART), commands)


def wait_until_printed(cluster, command, expected):
    """Addresses of pods and sites may differ."""

    def general(text):
        return re.sub(r"\b(10|198|203)(\.\d+){3}", "ADDRESS", text).split()

    said = []
    with contextlib.suppress(ClusterError):
        wait(
            command,
            lambda: (
                said.append(output_of(cluster, command)) or general(said[-1]) == general(expected)
            ),
            100,
        )
    assert general(said[-1]) == general(expected), said[-1]


def apply(cluster, api, kind, namespace, name, spec):
    metadata = {"namespace": namespace, "name": name}
    item = {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(item))


def pod_spec(namespace, command, **container):
    containers = [{"name": "main", "image": IMAGE, "command": command, **container}]
    spec = {"terminationGracePeriodSeconds": 1, "containers": containers}
    return spec | cluster_dns.settings_of_pod(namespace)


def idle_pod(cluster, namespace):
    """The network of a new pod on the first node."""
    command = ["sleep", str(86_400 + FIRST_SITE[namespace])]
    spec = pod_spec(namespace, command) | {"nodeName": cluster.nodes[0].name}
    apply(cluster, "v1", "Pod", namespace, "idle", spec)
    cluster.kubectl("label", "-n", namespace, "pod/idle", "app=idle")
    cluster.kubectl("wait", "-n", namespace, "--for=condition=Ready", "pod/idle")
    return lasting_clients.network_of(command)


def connects(cluster, name, port=sites.PORT):
    command = "python3", "-c", CONNECT, name, str(port)
    return cluster.kubectl("exec", "-n", "shop", "web", "--", *command) == "connected\n"


def is_of_shop(site):
    return int(site.split(".")[2]) < FIRST_SITE["builds"]


# Gateways


def start_keepalived(cluster, node):
    file = node.folder / "keepalived.conf"
    file.write_text(FILES["/etc/keepalived/keepalived.conf"])
    cluster.start_program(node, "keepalived", "keepalived", "--dont-fork", "-l", "-f", str(file))


def stop_keepalived(node):
    # The process ids are those of the node's namespace, so no other keepalived is found.
    node.exec("pkill", "--oldest", "-x", "keepalived", check=False)


def holder(cluster):
    shown = {node: run("ip", "-n", node.netns, "address", check=False) for node in cluster.nodes}
    return next((node for node, text in shown.items() if f" {EGRESS}/" in text), None)


def failover(cluster, visits, fault):
    """The seconds from the start of a fault until `shop` is seen through the other node."""
    former, start = holder(cluster), time.monotonic()
    fault()
    wait("the other node has the address", lambda: holder(cluster) not in (None, former))
    seen = len(visits)
    wait("shop is back", lambda: any(each.client == EGRESS for each in visits[seen:]))
    return time.monotonic() - start


# Agents


def kill_and_wait(cluster, module):
    def restarts():
        return sum(
            e["restartCount"] for a in agents(cluster) for e in a["status"]["containerStatuses"]
        )

    before = restarts()
    killed = kill_processes(cluster, module)
    assert killed >= len(cluster.nodes), module
    wait(f"{module} runs again", lambda: restarts() >= before + len(cluster.nodes), 120)
    wait_ready(cluster)
    for node in cluster.nodes:
        wait(f"npc of {node.name} serves", partial(has_all_rules, cluster, node))


def has_all_rules(cluster, node):
    with contextlib.suppress(ClusterError):
        return "the kernel has all policy rules" in weave(cluster, node, "policy", "verify")
    return False


# Traffic


@contextlib.contextmanager
def churning(cluster, folder):
    """Callers, of which one is replaced every few seconds. Yields the names of the replaced."""
    (folder / "calls").mkdir()
    (folder / "calls").chmod(0o777)
    first, _, third = cluster.nodes
    # The second node loses its power, so it has no pod of `builds`, whose calls must all succeed.
    places = [("shop", node) for node in cluster.nodes] + [("builds", first), ("builds", third)]
    for namespace, node in places:
        command = ["python3", "-c", CALLER, "/calls", str(FIRST_SITE[namespace])]
        spec = pod_spec(namespace, command, volumeMounts=[{"name": "calls", "mountPath": "/calls"}])
        spec["volumes"] = [{"name": "calls", "hostPath": {"path": str(folder / "calls")}}]
        spec["nodeSelector"] = {"kubernetes.io/hostname": node.name}
        name = f"{namespace}-{node.name}"
        labels = {"caller": name}
        template = {"metadata": {"labels": labels}, "spec": spec}
        wanted = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
        apply(cluster, "apps/v1", "Deployment", namespace, name, wanted)
    wait("all callers run", lambda: len({e.pod for e in calls(folder)}) == 2 * len(places), 120)
    replaced, stopped, rng = [], threading.Event(), random.Random(1)

    def churn():
        while not stopped.wait(3):
            words = "pods", "-A", "-l", "caller", "--field-selector=status.phase=Running"
            pod = rng.choice(cluster.get(*words)["items"])["metadata"]
            cluster.kubectl(
                "delete",
                "pod",
                "-n",
                pod["namespace"],
                pod["name"],
                "--wait=false",
                "--ignore-not-found",
            )
            replaced.append(pod["name"])

    with ThreadPoolExecutor() as pool:
        churned = pool.submit(churn)
        try:
            yield replaced
        finally:
            stopped.set()
            churned.result()
            cluster.kubectl(
                "delete", "deployments", "-A", "--field-selector=metadata.namespace!=kube-system"
            )
            wait(
                "the callers are gone",
                lambda: not cluster.get("pods", "-A", "-l", "caller")["items"],
                120,
            )


def calls(folder):
    return [
        Call(path.name, float(start), float(end), name, result)
        for path in (folder / "calls").iterdir()
        for start, end, name, result in map(str.split, path.read_text().split("\n")[:-1])
    ]


def firsts(folder, without_npc):
    """The calls of `builds` while npc ran, to allowed names that no pod had asked for."""
    down, up = without_npc
    by_name = {each.name: each for each in sorted(calls(folder), key=lambda each: -each.start)}
    return [
        each
        for each in by_name.values()
        if each.pod.startswith("builds") and each.name.endswith(".org")
        if each.end < down or each.start > up
    ]


@contextlib.contextmanager
def capturing(folder):
    """Afterwards the list has source and destination of each packet that a node sent to a site."""
    file, packets = folder / "underlay.pcap", []
    options = "-n", "-i", BRIDGE, "-s", "64", "-Z", "root", "-w", str(file)
    command = ["tcpdump", *options, "dst", "net", sites.NETWORKS[0]]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert "listening" in process.stderr.readline()
            yield packets
        finally:
            process.terminate()
        assert "\n0 packets dropped by kernel" in process.stderr.read()
    quad = r"(\d+\.\d+\.\d+\.\d+)"
    packets += re.findall(rf"IP {quad}\S* > {quad}", run("tcpdump", "-nqr", str(file)))
