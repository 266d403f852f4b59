"""Services with kube-proxy, in the modes nftables and iptables."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.k8s import proxy
from tests.k8s.cluster import Cluster, wait
from tests.k8s.monitoring import FETCH
from tests.k8s.traffic import PORT
from tests.k8s.workload import Object, deploy, inside, remove, running

NODE_PORT = 30080
# kube-proxy chooses a pod of the Service for each request.
REQUESTS = 4


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[str]:
    """The address of a Service with three pods. The pods of `buyer` are its clients."""
    deploy(cluster, "shop", 3)
    deploy(cluster, "buyer", 2)
    ports = [{"port": PORT, "nodePort": NODE_PORT}]
    spec = {"type": "NodePort", "selector": {"app": "shop"}, "ports": ports}
    _apply(cluster, {"apiVersion": "v1", "kind": "Service", "spec": spec})
    yield cluster.get("service", "shop")["spec"]["clusterIP"]
    cluster.kubectl("delete", "service", "shop")
    remove(cluster, "shop", "buyer")


@pytest.fixture(scope="module", params=proxy.MODES)
def service(cluster: Cluster, shop: str, request: pytest.FixtureRequest) -> Iterator[str]:
    """The Service while kube-proxy runs in one of its modes."""
    proxy.start(cluster, request.param)
    yield shop
    proxy.stop(cluster)


def test_pods_and_nodes_reach_a_service(cluster: Cluster, service: str) -> None:
    for pod in running(cluster, "buyer"):
        assert _failures(cluster, pod, service) == []
    for node, other in pairwise([*cluster.nodes, cluster.nodes[0]]):
        url = f"http://{other.address}:{NODE_PORT}/"
        assert "shop-" in node.exec("/usr/bin/python3", "-c", FETCH, url)


def test_policy_applies_to_the_pods_behind_a_service(cluster: Cluster, service: str) -> None:
    client, stranger = running(cluster, "buyer")
    peer = {"podSelector": {"matchLabels": {"role": "client"}}}
    spec = {
        "podSelector": {"matchLabels": {"app": "shop"}},
        "ingress": [{"from": [peer], "ports": [{"port": PORT}]}],
    }
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": spec}

    cluster.kubectl("label", "--overwrite", "pod", client["metadata"]["name"], "role=client")
    _apply(cluster, policy)

    wait("no request passes", lambda: len(_failures(cluster, stranger, service)) == REQUESTS)
    assert _failures(cluster, client, service) == []
    cluster.kubectl("delete", "networkpolicy", "shop")


def _apply(cluster: Cluster, document: Object) -> None:
    named = {**document, "metadata": {"name": "shop"}}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(named))


def _failures(cluster: Cluster, pod: Object, address: str) -> list[str]:
    return inside(cluster, pod, "fetch", *[address] * REQUESTS).splitlines()
