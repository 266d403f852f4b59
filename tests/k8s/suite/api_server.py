"""The API server goes away and comes back.

The tests cause the events of an hour within minutes. The watches break, the retries of the agents
reach their longest pause, and every service restarts. Tests of gossip cover the whole hour in
virtual time, with a token that expires (services/gossip/tests/kubernetes).
"""

from __future__ import annotations

import json
import os
import time

from tests.k8s import figures
from tests.k8s.agents import all_ready, weave
from tests.k8s.cluster import Cluster, KubeNode, wait
from tests.k8s.suite.disruption import MODULES, lossless
from tests.k8s.workload import (
    SCRIPT,
    Counting,
    Object,
    across,
    address,
    netns_of,
    node_of,
    running,
    server_pod,
)

# Longer than a watch, and several times the longest pause between two attempts.
# CI sets a shorter time.
OUTAGE_S = float(os.environ.get("OUTAGE_S") or 250)
_ASK_READY = (
    "import urllib.request as r\n"
    "for port in (6784, 6786, 6787): r.urlopen(f'http://127.0.0.1:{port}/readyz', timeout=3)"
)


def test_pods_stay_connected_and_new_pods_get_addresses_without_the_api_server(
    cluster: Cluster,
) -> None:
    source, target = across(running(cluster, "web"))
    # These requests need the API server, so they come before the outage.
    inside = node_of(cluster, target), netns_of(node_of(cluster, target), address(target))
    node = node_of(cluster, source)
    with Counting(cluster, source, target) as traffic:
        cluster.stop_api_server()
        start = time.monotonic()
        try:
            first = _start_static_pod(node, "first", inside)
            for module in MODULES:
                for pid in node.exec("pgrep", "-f", f"^python3 -m {module}( |$)").split():
                    node.exec("kill", "-9", pid)
            again = wait("the data path is ready again", lambda: _is_ready(node), 60)
            # npc has restarted and knows no policies yet, so a new pod must wait for them.
            before = set(_pod_addresses(node))
            _write_manifest(node, "second")
            time.sleep(max(0.0, OUTAGE_S - (time.monotonic() - start)))
            unreached = _fetch(inside, first)
            # The sandbox may already have an address, but the containers must not run.
            early = [each for each in set(_pod_addresses(node)) - before if _answers(inside, each)]
            cluster.start_api_server()
            second = _new_address(node, "second", before, inside)
        finally:
            if not cluster.answers():
                cluster.start_api_server()
            _remove_static_pods(node)
        away = time.monotonic() - start
        result = traffic.result()

    figures.note("data path ready again without API server", f"{again:.1f} s")
    assert early == []
    assert first != second
    assert unreached == ""
    lossless(f"API server away for {away:.0f} s", result)


def test_agents_follow_the_api_server_as_soon_as_it_is_back(cluster: Cluster) -> None:
    node: Object = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "promised"}}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(node))
    status = {"status": {"addresses": [{"type": "InternalIP", "address": "10.98.0.77"}]}}
    patch = ["patch", "node", "promised", "--subresource=status", "--type=merge"]
    cluster.kubectl(*patch, "-p", json.dumps(status))

    for each in cluster.nodes:
        wait(
            f"{each.name} knows of the new node",
            lambda each=each: "10.98.0.77" in weave(cluster, each, "status", "targets"),  # type: ignore[misc]
        )
    cluster.kubectl("delete", "node", "promised")
    for each in cluster.nodes:
        wait(
            f"{each.name} knows that it is gone",
            lambda each=each: "10.98.0.77" not in weave(cluster, each, "status", "targets"),  # type: ignore[misc]
        )
    wait("all agents are ready", lambda: all_ready(cluster), 120)


def _start_static_pod(node: KubeNode, name: str, client: tuple[KubeNode, str]) -> str:
    """Starts a pod that the kubelet creates itself. Returns its address as soon as it answers."""
    before = set(_pod_addresses(node))
    _write_manifest(node, name)
    return _new_address(node, name, before, client)


def _write_manifest(node: KubeNode, name: str) -> None:
    spec = server_pod()
    # Without this setting the kubelet waits until it has seen all Services.
    spec["enableServiceLinks"] = False
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    (node.folder / "manifests" / f"{name}.json").write_text(json.dumps(pod))


def _new_address(node: KubeNode, name: str, before: set[str], client: tuple[KubeNode, str]) -> str:
    wait(f"{name} has an address", lambda: set(_pod_addresses(node)) - before, 120)
    (new,) = set(_pod_addresses(node)) - before
    wait(f"{name} answers", lambda: _answers(client, new), 60)
    return new


def _remove_static_pods(node: KubeNode) -> None:
    before = len(_pod_addresses(node))
    manifests = list((node.folder / "manifests").iterdir())
    for path in manifests:
        path.unlink()
    wait("static pods are gone", lambda: len(_pod_addresses(node)) <= before - len(manifests), 90)


def _pod_addresses(node: KubeNode) -> list[str]:
    script = "for name in $(ls /run/netns); do ip -n $name -j -4 addr show eth0 2>/dev/null; done"
    found = []
    for line in node.exec("sh", "-c", f"{script}; true").splitlines():
        for link in json.loads(line):
            found += [entry["local"] for entry in link.get("addr_info", [])]
    return found


def _fetch(client: tuple[KubeNode, str], *addresses: str) -> str:
    node, netns = client
    python = ["nsenter", f"--net={netns}", "/usr/bin/python3", "-c", SCRIPT]
    return node.exec(*python, "fetch", *addresses)


def _answers(client: tuple[KubeNode, str], server: str) -> bool:
    return _fetch(client, server) == ""


def _is_ready(node: KubeNode) -> bool:
    asked = ["/usr/bin/python3", "-c", f"{_ASK_READY}\nprint('yes')"]
    return node.exec(*asked, check=False) == "yes\n"
