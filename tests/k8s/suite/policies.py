"""Network policies on a real cluster: packets get the verdict of the API's rules."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from statistics import median
from typing import Any

import pytest

from tests.k8s import figures
from tests.k8s.agents import agents, wait_ready, weave
from tests.k8s.binaries import find
from tests.k8s.cluster import ROOT, Cluster, ClusterError, run, wait
from tests.k8s.traffic import PORT
from tests.k8s.workload import (
    Object,
    address,
    beside,
    deploy,
    failures,
    node_of,
    remove,
    running,
    server_pod,
)

LABEL_CHANGES = 20
SPEC = {
    "podSelector": {"matchLabels": {"app": "db"}},
    "ingress": [
        {
            "from": [{"podSelector": {"matchLabels": {"role": "client"}}}],
            "ports": [{"port": PORT}],
        }
    ],
}


@pytest.fixture(scope="module")
def isolated(cluster: Cluster) -> Iterator[list[Object]]:
    """Three databases on three nodes. Only clients may reach them."""
    put_policy(cluster, SPEC)
    deploy(cluster, "db", 3)
    deploy(cluster, "other", 3)
    yield running(cluster, "db")
    cluster.kubectl("delete", "networkpolicy", "db")
    remove(cluster, "db", "other")


def put_policy(cluster: Cluster, spec: dict[str, Any]) -> None:
    policy = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "db"},
        "spec": spec,
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(policy))


def test_policy_decides_across_nodes_and_follows_labels(
    cluster: Cluster, isolated: list[Object]
) -> None:
    client, stranger, _ = running(cluster, "other")
    name = client["metadata"]["name"]

    assert len(failures(cluster, [client], isolated, "fetch")) == 3
    cluster.kubectl("label", "pod", name, "role=client")
    wait("the client reaches all", lambda: not failures(cluster, [client], isolated, "fetch"))

    # A rule with ports does not allow echo requests.
    assert len(failures(cluster, [client], isolated, "ping")) == 3
    assert len(failures(cluster, [stranger], isolated, "fetch")) == 3
    # The kubelet must reach the pods of its node.
    for pod in isolated:
        node_of(cluster, pod).exec("ping", "-c1", "-W2", address(pod))


def test_command_explains_a_verdict(cluster: Cluster, isolated: list[Object]) -> None:
    stranger = running(cluster, "other")[1]["metadata"]["name"]
    target = isolated[0]["metadata"]["name"]
    node = node_of(cluster, isolated[0])

    with pytest.raises(ClusterError) as denied:
        weave(cluster, node, "policy", "explain", f"default/{stranger}", f"default/{target}", "1")

    assert "exit code 1" in str(denied.value)
    assert "the kernel has all policy rules" in weave(cluster, node, "policy", "verify")


def test_policy_holds_while_all_agents_are_replaced(
    cluster: Cluster, isolated: list[Object]
) -> None:
    stranger = running(cluster, "other")[1:2]
    names = [agent["metadata"]["name"] for agent in agents(cluster)]
    cluster.kubectl("delete", "pod", "-n", "kube-system", "--wait=false", *names)

    for _ in range(5):
        assert len(failures(cluster, stranger, isolated, "fetch")) == 3

    wait_ready(cluster)
    assert len(failures(cluster, stranger, isolated, "fetch")) == 3


@pytest.mark.nightly
def test_changed_label_changes_the_verdict_soon(cluster: Cluster, isolated: list[Object]) -> None:
    client, target = running(cluster, "other")[2], isolated[0]
    path = f"/api/v1/namespaces/default/pods/{client['metadata']['name']}"
    inside = beside(cluster, client)
    command = [*inside, "open", address(target)]
    seconds = []
    for _ in range(LABEL_CHANGES):
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as opening:
            assert opening.stdout
            assert opening.stdout.readline() == "trying\n"
            begun = time.monotonic()
            cluster.patch(path, {"metadata": {"labels": {"role": "client"}}})
            seconds.append(float(opening.stdout.readline()) - begun)
        cluster.patch(path, {"metadata": {"labels": {"role": None}}})
        wait("it is closed again", lambda: run(*inside, "connect", address(target)))

    assert min(seconds) > 0
    shown = f"{median(seconds) * 1000:.0f} ms, at most {max(seconds) * 1000:.0f} ms"
    figures.note("changed label to changed verdict", f"{shown} (aim: 100 ms)")


@pytest.mark.nightly
def test_cluster_that_grows_takes_pods_from_the_mesh(cluster, isolated):
    """Only a real server shows that the admission policy lets npc annotate its Node."""
    client, stranger, _ = running(cluster, "other")
    status = {"conditions": [{"type": "Ready", "status": "False"}]}
    names = ({"name": f"joining-{number}", "labels": {"joining": "yes"}} for number in range(98))
    items = [{"apiVersion": "v1", "kind": "Node", "metadata": m, "status": status} for m in names]

    def all_say(text):
        return all(text in weave(cluster, node, "status") for node in cluster.nodes)

    cluster.kubectl("label", "pod", client["metadata"]["name"], "role-")
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    cluster.kubectl("create", "-f", "-", stdin=listed)
    try:
        wait("all take the mesh", partial(all_say, "PodSource: mesh (the cluster has 101 nodes)"))
        cluster.kubectl("label", "pod", client["metadata"]["name"], "role=client")
        wait("the client reaches all", lambda: not failures(cluster, [client], isolated, "fetch"))
        assert len(failures(cluster, [stranger], isolated, "fetch")) == 3
    finally:
        cluster.kubectl("delete", "nodes", "-l", "joining", "--wait=false")
    wait("all take the API server", partial(all_say, "PodSource: api"))
    assert not failures(cluster, [client], isolated, "fetch")


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[None]:
    """The pods of docs/network-policy.md."""
    cluster.kubectl("create", "namespace", "shop")
    for name in ("web", "db"):
        metadata = {"namespace": "shop", "name": name, "labels": {"app": name}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": server_pod()}
        cluster.kubectl("apply", "-f", "-", stdin=json.dumps(pod))
    cluster.kubectl("wait", "-n", "shop", "--for=condition=Ready", "pod", "--all")
    yield
    cluster.kubectl("delete", "namespace", "shop")


@pytest.mark.usefixtures("shop")
def test_three_commands_find_and_repair_a_mistake_as_documented(cluster: Cluster) -> None:
    page = (ROOT / "docs" / "network-policy.md").read_text()
    page = page.partition("## Find a mistake")[2].partition("\n## ")[0]
    [policy] = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    [transcript] = re.findall(r"```text\n(.*?)```", page, re.DOTALL)
    cluster.kubectl("apply", "-f", "-", stdin=policy)

    for step in transcript.removeprefix("$ ").split("\n$ "):
        command, expected = step.split("\n", 1)
        # npc learns of a changed policy a moment later.
        wait(step, partial(prints, cluster, command, expected))


def prints(cluster: Cluster, command: str, expected: str) -> bool:
    """Whether a user of the cluster sees this text. Addresses may differ."""
    texts = output_of(cluster, command), expected
    said, wanted = (re.sub(r"\d+(\.\d+){3}", "ADDRESS", text) for text in texts)
    return said.strip() == wanted.strip()


def output_of(cluster, command):
    """What a shell command prints for a user of the cluster."""
    folder = find("kubectl").parent
    environment = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}
    environment["KUBECONFIG"] = str(cluster.kubeconfig)
    done = subprocess.run(
        ["bash", "-c", f"({command}) 2>&1"],
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    return done.stdout
