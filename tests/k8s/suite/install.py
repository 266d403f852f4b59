"""From nodes without a network to pods that reach each other."""

from __future__ import annotations

import contextlib
import json
import socket
import sys
import time
from pathlib import Path

import pytest

from tests.k8s import agent_memory, figures
from tests.k8s.agents import (
    CHART,
    agents,
    network_reason,
    ready_nodes,
    wait_ready,
    weave,
)
from tests.k8s.cluster import HOST, PODS, ROOT, Cluster, ClusterError, KubeNode, run, wait
from tests.k8s.monitoring import operator_kinds
from tests.k8s.ordinary_hosts import FORBIDDEN_PORT
from tests.k8s.traffic import PORT
from tests.k8s.workload import (
    address,
    deploy,
    failures,
    node_of,
    remove,
    running,
    server_pod,
)

SUPPORTED = sorted((ROOT / CHART / "ci").iterdir())
READY_S = 30
MATRIX_PODS = 12
HOST_PORT = 18080
# Of a whole agent with the chart's defaults. It has 186 MiB.
ANONYMOUS_MIB = 194


def test_cluster_has_both_major_versions_of_containerd(cluster):
    facts = [node["status"]["nodeInfo"] for node in cluster.get("nodes")["items"]]

    runtimes = {each["containerRuntimeVersion"].partition(".")[0] for each in facts}

    assert runtimes == {"containerd://1", "containerd://2"}


@pytest.mark.parametrize("path", SUPPORTED, ids=lambda path: path.stem)
def test_api_server_accepts_all_objects_of_the_chart(cluster: Cluster, path: Path) -> None:
    # The API server refuses the pod of `helm test` until its account exists.
    options = ["-f", str(path), "--skip-tests", "--set=alwaysRenderHooks=true"]
    rendered = cluster.helm("template", "weave-net", str(ROOT / CHART), *options)
    apply = ["apply", "--dry-run=server", "--validate=strict", "-f", "-"]

    with operator_kinds(cluster):
        said = cluster.kubectl(*apply, stdin=rendered)

    assert "daemonset.apps/weave-net created (server dry run)" in said


def test_install_makes_all_nodes_ready(cluster: Cluster) -> None:
    start = time.monotonic()

    cluster.helm("upgrade", "--install", "weave-net", str(ROOT / CHART))
    wait("all nodes are Ready", lambda: len(ready_nodes(cluster)) == 3, 120)
    seconds = time.monotonic() - start
    wait_ready(cluster)

    figures.note("helm install to all nodes Ready", f"{seconds:.1f} s (aim: {READY_S} s)")
    print(cluster.kubectl("get", "pods,nodes", "-A", "-o", "wide"))
    # It takes 10 s on an idle machine, and took 35 s next to eight other tests on each CPU.
    assert seconds <= 2 * READY_S


def test_each_node_has_an_agent_with_all_containers_running(cluster: Cluster) -> None:
    options = ["-n", "kube-system", "-o", "wide", "--no-headers"]
    rows = [line.split() for line in cluster.kubectl("get", "pods", *options).splitlines()]
    shown = {row[6]: row[1:3] for row in rows if row[0].startswith("weave-net-")}

    count = len(agents(cluster)[0]["spec"]["containers"])
    assert shown == {node.name: [f"{count}/{count}", "Running"] for node in cluster.nodes}


def test_condition_reports_an_available_network(cluster: Cluster) -> None:
    def reasons() -> set[str]:
        return {network_reason(cluster, node) for node in cluster.nodes}

    # An agent writes it a moment after its containers are ready.
    wait("a working network in each Node's conditions", lambda: reasons() == {"WeaveIsUp"})


def test_each_node_has_an_event_for_its_working_network(cluster: Cluster) -> None:
    def told() -> set[str]:
        found = cluster.get("events", "--field-selector", "reason=WeaveReady")["items"]
        return {item["involvedObject"]["name"] for item in found}

    wait("an Event at each Node", lambda: told() == {node.name for node in cluster.nodes})
    assert "WeaveReady" in cluster.kubectl("describe", "node", "node1")


def test_twelve_pods_reach_each_other_by_ping_and_http(cluster: Cluster) -> None:
    seconds = deploy(cluster, "web", MATRIX_PODS)
    pods = running(cluster, "web")

    failed = failures(cluster, pods, pods, "ping", "fetch")

    figures.note(f"{MATRIX_PODS} pods created and ready", f"{seconds:.1f} s")
    assert failed == []
    assert len({address(pod) for pod in pods}) == MATRIX_PODS
    assert {pod["spec"]["nodeName"] for pod in pods} == {"node1", "node2", "node3"}


def test_pods_and_host_network_reach_each_other(cluster: Cluster) -> None:
    deploy(cluster, "host", 3, host_network=True)
    hosts, pods = running(cluster, "host"), running(cluster, "web")

    failed = failures(cluster, hosts, pods, "fetch")
    # The node itself answers a request to a pod in the host's network.
    failed += failures(cluster, pods[:3], hosts, "ping", "fetch")
    remove(cluster, "host")

    assert failed == []


def test_named_rule_of_the_host_stays_in_force(cluster):
    ports = [FORBIDDEN_PORT, FORBIDDEN_PORT + 1]
    script = (
        "import socket; socket.setdefaulttimeout(3)\n"
        f"print([p for p in {ports} if not socket.socket().connect_ex(({HOST!r}, p))])"
    )
    pod = running(cluster, "web")[0]["metadata"]["name"]

    with socket.create_server((HOST, ports[0])), socket.create_server((HOST, ports[1])):
        reached = cluster.kubectl("exec", pod, "--", "python3", "-c", script)

    assert json.loads(reached) == ports[1:]


@pytest.mark.parametrize("place", ["node1", "node2", "node3"])
def test_host_port_leads_to_its_pod(cluster: Cluster, place: str) -> None:
    name = "with-host-port"
    spec = server_pod() | {"nodeName": place}
    spec["containers"][0]["ports"] = [{"containerPort": PORT, "hostPort": HOST_PORT}]
    metadata = {"name": name, "labels": {"app": name}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(pod))
    wait("the pod runs", lambda: running(cluster, name), 60)
    here = node_of(cluster, running(cluster, name)[0])
    other = next(node for node in cluster.nodes if node != here)

    script = f"import urllib.request as r; print(r.urlopen({_url(here)!r}, timeout=5).read())"
    said = other.exec("/usr/bin/python3", "-c", script)
    cluster.kubectl("delete", "pod", name)

    assert name in said


def _url(node: KubeNode) -> str:
    return f"http://{node.address}:{HOST_PORT}/"


def test_helm_test_proves_traffic_across_nodes(cluster: Cluster) -> None:
    assert "Succeeded" in cluster.helm("test", "weave-net")


def test_known_lines_are_in_the_logs(cluster: Cluster) -> None:
    name = agents(cluster)[0]["metadata"]["name"]
    command = ["logs", "-n", "kube-system", name, "-c"]

    assert "Our name is" in cluster.kubectl(*command, "router")
    assert "Our name is" in cluster.kubectl(*command, "gossip")
    assert "connection fully established" in cluster.kubectl(*command, "gossip")
    assert "ready: ADD succeeds from now on" in cluster.kubectl(*command, "cni-shim")


def test_default_container_tells_the_story_of_its_node(cluster):
    command = ["logs", "-n", "kube-system", agents(cluster)[0]["metadata"]["name"]]

    story = cluster.kubectl(*command, "weave")

    print(story, weave(cluster, cluster.nodes[0], "status"))
    assert cluster.kubectl(*command).startswith(story)
    assert story.count("path vxlan, established, unencrypted, MTU 1390") >= 2
    facts = ["version", "Our name is", "2 of 2", PODS, "traffic: off", "ready: pods can be added"]
    assert [fact for fact in facts if fact not in story] == []


def test_runtime_that_calls_status_is_offered_it(cluster):
    """Otherwise no later test would show what STATUS does to a kubelet."""
    conflist = json.loads((cluster.nodes[1].folder / "cni-conf/10-weave.conflist").read_text())

    assert "1.1.0" in conflist["cniVersions"]


def test_image_has_no_compiler(cluster: Cluster) -> None:
    name = agents(cluster)[0]["metadata"]["name"]
    command = ["exec", "-n", "kube-system", name, "-c", "gossip", "--"]
    compilers = "ls /usr/bin /usr/local/bin | grep -E '^(gcc|cc|g[+][+]|make|ld|as|pip3?)$' || true"

    assert cluster.kubectl(*command, "sh", "-c", compilers) == ""


def test_memory_of_the_agents_stays_below_its_limit_and_their_requests(cluster):
    """The limit leaves out the page cache, which depends on what else the machine has read."""
    requests = {
        each["name"]: int(each["resources"]["requests"]["memory"].removesuffix("Mi"))
        for each in agents(cluster)[0]["spec"]["containers"]
    }
    uses = []

    def is_settled():
        uses[:] = agent_memory.read(cluster)
        is_whole = all(agent.keys() == requests.keys() for agent in uses)
        return is_whole and agent_memory.of_largest_agent(uses).anonymous <= ANONYMOUS_MIB

    # A report may still count the `kubectl exec` of an earlier test.
    with contextlib.suppress(ClusterError):
        wait("the memory settles", is_settled)

    agent_memory.note(uses)
    largest = agent_memory.of_largest_agent(uses)
    assert [agent.keys() for agent in uses] == [requests.keys()] * len(cluster.nodes)
    assert largest.anonymous <= ANONYMOUS_MIB
    assert largest.working_set <= sum(requests.values())
    assert all(agent[name].anonymous <= requests[name] for agent in uses for name in requests)


def test_later_client_enters_the_enclosure_of_the_running_cluster(cluster):
    words = "-m", "tests.k8s.cluster", "kubectl", "get", "nodes", "-oname"

    said = run("unshare", "--net", sys.executable, *words)

    assert said.split() == [f"node/{node.name}" for node in cluster.nodes]
