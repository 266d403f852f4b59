"""The README's install on a default k3s, its uninstall, and the short way of docs/k3s.md.

It has a cluster of its own, so it runs alone. The tests follow each other.
"""

import os

import pytest

from tests.k8s.agents import CHART, agents, tainted_nodes, wait_ready
from tests.k8s.cluster import ROOT, Cluster, wait
from tests.k8s.conftest import ARCHIVE
from tests.k8s.first_contacts import restarts, snapshot, wait_until_logs_say
from tests.k8s.k3s.stand_in import PODS, SERVICES, WITHOUT_NETWORK, K3s
from tests.k8s.plugin import plugin, wait_until_healthy
from tests.k8s.workload import address, deploy, failures, is_ready, remove, running

CAUSE = "the flannel inside k3s serves this node"


@pytest.fixture(scope="module")
def k3s():
    cluster = Cluster(2, pods=PODS, services=SERVICES)
    try:
        cluster.up([ARCHIVE])
        made = K3s(cluster)
        made.start()
        deploy(cluster, "old", 4)
        yield made
    finally:
        if not os.environ.get("KEEP"):
            cluster.down()


def install(cluster):
    cluster.helm("install", "weave-net", str(ROOT / CHART))
    wait_until_logs_say(cluster, f"{CAUSE}.*flannel-backend: none")


def test_install_and_uninstall_change_nothing(k3s):
    cluster, old = k3s.cluster, running(k3s.cluster, "old")
    assert failures(cluster, old[:2], old, "fetch") == []
    before = snapshot(cluster)

    install(cluster)

    events = "events", "--field-selector=reason=WeaveNotReady"
    wait("an Event names k3s", lambda: CAUSE in str(cluster.get(*events)["items"]), 60)
    status, text = plugin(cluster, "status")
    assert status == 1
    for node in cluster.nodes:
        assert CAUSE in next(line for line in text.splitlines() if line.startswith(f"{node.name}:"))
    assert not any(map(is_ready, agents(cluster)))
    assert restarts(cluster) == 0
    assert not (changed := snapshot(cluster) ^ before), "\n".join(sorted(changed))

    cluster.helm("uninstall", "weave-net", "--wait")

    assert not (changed := snapshot(cluster) ^ before), "\n".join(sorted(changed))
    assert [n.exec("find", "/var/lib/weave", "-mindepth", "1") for n in cluster.nodes] == ["", ""]
    assert failures(cluster, old[:2], old, "fetch") == []


def test_pods_start_with_flannel_while_the_agents_wait(k3s):
    install(k3s.cluster)

    deploy(k3s.cluster, "new", 2)

    assert tainted_nodes(k3s.cluster) == set()
    old, new = running(k3s.cluster, "old"), running(k3s.cluster, "new")
    assert failures(k3s.cluster, new, old, "fetch") == []
    remove(k3s.cluster, "new")


def test_short_way_leads_to_a_working_network(k3s):
    cluster, (server, agent) = k3s.cluster, k3s.cluster.nodes
    waiting = [pod for pod in running(cluster, "old") if pod["spec"]["nodeName"] == agent.name]

    k3s.reboot(server, *WITHOUT_NETWORK)

    wait("the agent of the server is ready", lambda: any(map(is_ready, agents(cluster))), 120)
    assert "k3s on this node still uses its flannel" in plugin(cluster, "status")[1]
    deploy(cluster, "early", 2, nodeName=server.name)
    early = set(map(address, running(cluster, "early")))
    assert not any(each.startswith(address(waiting[0]).rpartition(".")[0]) for each in early)
    assert failures(cluster, waiting[:1], waiting, "fetch") == []

    k3s.reboot(agent)

    wait_ready(cluster, 2)

    def work():
        pods = running(cluster, "old")
        return len(pods) == 4 and not failures(cluster, running(cluster, "early"), pods, "ping")

    wait("the old pods are back", work, 120)
    wait_until_healthy(cluster)
