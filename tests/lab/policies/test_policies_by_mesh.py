"""Network policies on three nodes that learn about each other's pods in the mesh."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator

import pytest

from tests.lab.kubernetes import PODS, Cluster, cluster_with_npc, passes
from tests.waiting import wait_until
from weave_lab import Node, Pod
from weave_model.prefix import Prefix
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents
from weave_policy import facts

pytestmark = pytest.mark.lab

PUBLISH = """
import sys, grpc
from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
stub = gossip_pb2_grpc.GossipStub(grpc.insecure_channel("unix:///run/weave/gossip/api.sock"))
stub.Publish(gossip_pb2.PublishRequest(topic="pods", payload=bytes.fromhex(sys.argv[1])))
"""


@pytest.fixture(scope="module")
def kubernetes() -> Iterator[Cluster]:
    with cluster_with_npc("t-policies", 3, {}) as made:
        yield made


def test_label_of_a_pod_decides_on_another_node(kubernetes: Cluster) -> None:
    database = kubernetes.add_pod("n2", "db", "db")
    client = kubernetes.add_pod("n1", "client", "other")
    neighbour = kubernetes.add_pod("n2", "neighbour", "web")
    wait_until(lambda: passes(neighbour, database))
    assert not passes(client, database)

    kubernetes.relabel(client, "web")
    wait_until(lambda: passes(client, database))
    kubernetes.relabel(client, "other")
    wait_until(lambda: not passes(client, database))


def test_node_cannot_label_a_pod_of_another_node(kubernetes: Cluster) -> None:
    database = kubernetes.add_pod("n2", "db-2", "db")
    stranger = kubernetes.add_pod("n1", "stranger", "other")
    accomplice = kubernetes.add_pod("n3", "accomplice", "other")
    liar = kubernetes.lab.node("n3")
    liar.kill("npc")

    listed = json.loads(kubernetes.request("GET", PODS, {}))
    publish(liar, int(listed["metadata"]["resourceVersion"]), stranger, accomplice)

    wait_until(lambda: passes(accomplice, database))
    assert not passes(stranger, database)
    words = f"policies ignore them: {stranger.address} (1 in all)"
    wait_until(lambda: words in kubernetes.lab.node("n2").log("npc"))
    liar.start("npc")
    wait_until(lambda: not passes(accomplice, database))


def publish(node: Node, version: int, *pods: Pod) -> None:
    """Publishes pods in the name of a node, with a label that the policy allows."""
    claimed = [
        facts.Pod(facts.PodKey("default", pod.name), {"app": "web"}, (Prefix.parse(pod.address),))
        for pod in pods
    ]
    document, _ = pod_documents.write(Head(node.name, version), claimed)
    done = node.exec([sys.executable, "-c", PUBLISH, document.hex()])
    assert done.returncode == 0, done.stderr


def test_node_that_reads_from_the_api_server_also_publishes(kubernetes: Cluster) -> None:
    """So an operator can change the value node by node."""
    database = kubernetes.add_pod("n2", "db-3", "db")
    client = kubernetes.add_pod("n1", "client-3", "other")
    node = kubernetes.lab.node("n1")
    node.kill("npc")
    node.start("npc", environment={"WEAVE_POD_SOURCE": "api"})

    kubernetes.relabel(client, "web")

    wait_until(lambda: passes(client, database))
    assert not passes(kubernetes.add_pod("n1", "client-4", "other"), database)


def test_pods_stay_known_while_the_services_of_their_node_are_down(kubernetes: Cluster) -> None:
    database = kubernetes.add_pod("n2", "db-5", "db")
    client = kubernetes.add_pod("n3", "client-5", "web")
    wait_until(lambda: passes(client, database))

    away = kubernetes.lab.node("n3")
    away.kill()
    away.kill("npc")
    restart(kubernetes.lab.node("n2"))

    assert passes(client, database)
    restart(away)


def test_node_learns_of_changes_during_its_absence(kubernetes: Cluster) -> None:
    database = kubernetes.add_pod("n2", "db-6", "db")
    former = kubernetes.add_pod("n1", "former", "web")
    later = kubernetes.add_pod("n1", "later", "other")
    wait_until(lambda: passes(former, database))
    node = kubernetes.lab.node("n2")
    node.kill()
    node.kill("npc")

    kubernetes.relabel(former, "other")
    kubernetes.relabel(later, "web")
    restart(node)

    wait_until(lambda: passes(later, database))
    wait_until(lambda: not passes(former, database))


def restart(node: Node) -> None:
    """Kills all services, starts them, and waits until pods can be added."""
    node.kill()
    node.kill("npc")
    node.start("npc")
    node.start()
    node.wait_ready()
