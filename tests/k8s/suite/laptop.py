"""`kubectl weave` on a healthy cluster. laptop_faults.py has the faults."""

import json
import time

import pytest

from tests.k8s import figures, proxy
from tests.k8s.agents import weave
from tests.k8s.cluster import wait
from tests.k8s.plugin import (
    SYSTEM,
    interrupt,
    page,
    plugin,
    read_until,
    results,
    started,
    wait_until_clean,
    wait_until_healthy,
)
from tests.k8s.traffic import PORT
from tests.k8s.workload import deploy, failures, remove, running

DENY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "deny"},
    "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
}


@pytest.fixture(scope="module", autouse=True)
def shop(cluster):
    """A client on node2, and a server with a Service on node3."""
    proxy.start(cluster, "nftables")
    deploy(cluster, "back", 1, probed=True, nodeName="node3")
    cluster.kubectl("expose", "deployment", "back", "--port=80", f"--target-port={PORT}")
    deploy(cluster, "front", 1, nodeName="node2")
    wait_until_healthy(cluster)
    yield running(cluster, "front") + running(cluster, "back")
    cluster.kubectl("delete", "service", "back")
    remove(cluster, "front", "back")
    proxy.stop(cluster)


@pytest.fixture
def strict(cluster):
    """A restricted namespace that denies everything, and a tainted node."""
    cluster.kubectl("create", "namespace", "strict")
    cluster.kubectl("label", "namespace", "strict", "pod-security.kubernetes.io/enforce=restricted")
    cluster.kubectl("create", "-n", "strict", "-f-", stdin=json.dumps(DENY))
    cluster.kubectl("taint", "node", "node1", "example.com/gpu=:NoExecute")
    wait("it has an account", lambda: cluster.get("serviceaccounts", "-n", "strict")["items"])
    yield "strict"
    cluster.kubectl("taint", "node", "node1", "example.com/gpu-")
    cluster.kubectl("delete", "namespace", "strict", "--wait=false")


def commands_in_pods(cluster):
    ours = "def leash|weave_cli.answering"
    return sum(int(n.exec("pgrep", "-cf", ours, check=False)) for n in cluster.nodes)


def test_why_takes_a_deployment_and_a_service(cluster):
    status, text = plugin(cluster, "why", "deploy/front", "default/back")

    assert status == 0
    assert "node2 answers" in text
    assert f"to port {PORT} of" in text
    assert "the connection works" in text


def test_third_node_passes_the_question_on(cluster, shop):
    names = [f"default/{pod['metadata']['name']}" for pod in shop]

    text = weave(cluster, cluster.nodes[0], "why", *names, str(PORT))

    assert text.startswith("node2 answers")
    assert "the connection works" in text


def test_dry_run_reads_a_local_file_and_asks_all_nodes(cluster, tmp_path):
    (tmp_path / "deny.json").write_text(json.dumps(DENY))

    status, text = plugin(cluster, "policy", "dry-run", "-f", str(tmp_path))

    assert status == 1
    assert text.count("would lose connections") == 1
    assert text.count("running connections of node") == 3


def test_ctrl_c_ends_flows_and_page_in_the_pods(cluster, shop):
    with started(cluster, "flows", "-f") as flows, started(cluster, "web") as web:
        # The probes of the kubelet show that the node is followed.
        read_until(flows, "node3 .* default/back-")
        assert failures(cluster, shop[:1], shop[1:], "fetch") == []
        read_until(flows, "default/front-.* default/back-")
        address = read_until(web, "http://.*/")
        wait("the page has all nodes", lambda: len(page(address).get("nodes", ())) == 3)
        wait("all nodes report no problem", lambda: page(address)["problems"] == [])
        wait("all commands run", lambda: commands_in_pods(cluster) == 4)

        interrupt(flows)
        interrupt(web)

    wait("no command is left", lambda: commands_in_pods(cluster) == 0)


def test_missing_rights_are_named(cluster):
    cluster.kubectl("create", "role", "eve", *SYSTEM, "--verb=get,list", "--resource=pods,ds")
    cluster.kubectl("create", "rolebinding", "eve", *SYSTEM, "--role=eve", "--user=eve")

    status, check = (plugin(cluster, verb, "--as=eve") for verb in ("status", "check"))

    cluster.kubectl("delete", "role,rolebinding", "eve", *SYSTEM)
    assert (status[0], check[0]) == (2, 2)
    assert 'resource "pods/exec"' in status[1]
    assert "The API server knows of no problem." in status[1]
    assert "rights in kube-system: create pods, delete pods, create services" in check[1]


def test_check_passes_under_strict_rules(cluster, strict):
    start = time.monotonic()

    status, text = plugin(cluster, "check", "-n", strict, "--request-timeout=30s")

    figures.note("kubectl weave check", f"{time.monotonic() - start:.0f} s (aim: 60 s)")
    assert status == 0
    assert "over 6 of 6 paths" in text
    others = {name: word for name, word in results(text).items() if word != "ok"}
    assert others == {"dns": "skip", "encryption": "skip"}
    wait_until_clean(cluster)
    assert len(cluster.get("networkpolicies", "-n", strict)["items"]) == 1


def test_check_cleans_up_after_ctrl_c(cluster):
    with started(cluster, "check") as check:
        own = "pods", *SYSTEM, "-l", "weave-net.io/check"
        wait("it has created a pod", lambda: cluster.get(*own)["items"])

        interrupt(check)

    wait_until_clean(cluster)
