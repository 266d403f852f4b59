"""A cluster moves to weave-net under steady traffic. With KEEP=1 the last cluster stays."""

import os
import re
from contextlib import contextmanager

import pytest

from tests.k8s import figures
from tests.k8s.cluster import Cluster
from tests.k8s.conftest import ARCHIVE
from tests.k8s.k3s.stand_in import PODS, SERVICES, K3s
from tests.k8s.k3s.steps import POLICY_RULES, K3sMove
from tests.k8s.migration import before, shop
from tests.k8s.migration.calico import CalicoMove
from tests.k8s.migration.steps import SYSTEM, Case, Move

CASES = {
    "weave-encrypted": Case("weave", "iptables", "10.32.0.0/11", is_encrypted=True),
    "weave-nftables": Case("weave", "nftables", "10.32.0.0/11", iptables="iptables-legacy"),
    "flannel": Case("flannel", "iptables", "10.244.0.0/15"),
    # No private CIDR contains both ranges, so kube-proxy gets none.
    "calico": Case("calico", "iptables", "", mode="CrossSubnet"),
    "canal": Case("canal", "iptables", "10.42.0.0/15", values="fastPath: auto"),
}


def describe(cluster):
    print(cluster.kubectl("get", "nodes,pods", "-A", "-o", "wide", check=False))
    print(cluster.kubectl("get", "events", "-A", "--field-selector=type=Warning", check=False))
    for pod in cluster.get("pods", *SYSTEM)["items"]:
        words = "logs", *SYSTEM, pod["metadata"]["name"], "--all-containers", "--prefix"
        print(cluster.kubectl(*words, "--tail=8", check=False))


@contextmanager
def under_traffic(request, name, cluster, images):
    try:
        cluster.up([ARCHIVE, *images])
        with shop.Traffic(cluster.nodes) as traffic:
            failed = request.session.testsfailed
            yield traffic
        if request.session.testsfailed > failed:
            describe(cluster)
    finally:
        if not os.environ.get("KEEP"):
            cluster.down()
    counts = ", ".join(f"{count} {kind}" for kind, count in traffic.counts.items())
    longest = f"longest connection {traffic.longest_s:.0f} s"
    figures.note(name, f"{counts}, {len(traffic.faults)} wrong; {longest}")


@pytest.fixture(params=CASES)
def move(request, tmp_path):
    case = CASES[request.param]
    cluster = Cluster(3, pods=before.RANGES[case.kind], services="10.96.0.0/16")
    with under_traffic(request, request.param, cluster, before.write_images(tmp_path)) as traffic:
        steps = CalicoMove if case.kind in ("calico", "canal") else Move
        yield steps(case, cluster, tmp_path, traffic)


@pytest.fixture
def k3s_move(request, tmp_path):
    cluster = Cluster(2, pods=PODS, services=SERVICES)
    with under_traffic(request, "k3s", cluster, []) as traffic:
        yield K3sMove(K3s(cluster), tmp_path, traffic)


def test_cluster_moves_without_a_wrong_connection(move):
    first, second, third = move.cluster.nodes
    move.start_old_network()

    move.install()
    move.switch_against_a_budget(first)
    move.switch(second)
    paths = move.weave("status", "paths")
    assert bool(re.search("wireguard|sleeve", paths)) == move.case.is_encrypted, paths
    move.switch(second, "Switch a node back")
    assert "default/open-node2" in move.page.shell("weave migration status")
    assert "default/" in move.page.run("Finish", NAME=move.name, status=1)
    move.restart_all_agents()
    move.switch_the_rest(second, cordoned=third)
    move.finish()

    assert [line for node in move.cluster.nodes for line in move.old_parts(node)] == []
    move.page.run("Finish", NAME=move.name)
    with move.renewing_pods(third, move.new_range):
        move.cluster.kubectl(
            "delete", "pods", "-l", f"app in (open-{third.name},guarded-{third.name})"
        )
    move.weave("verify")
    is_calico = isinstance(move, CalicoMove)
    assert move.page.unused == ({"Delete the old manifest"} if is_calico else set())


def test_k3s_moves_without_a_wrong_connection(k3s_move):
    move = k3s_move
    server, agent = move.cluster.nodes
    move.start_old_network()

    move.install()
    move.switch(agent)
    move.switch(agent, "Switch a node back")
    assert move.files_in_k3s(agent) == []
    with move.renewing_pods(server, move.new_range):
        move.page.run("Switch one node", NODE=server.name)
    with move.renewing_pods(agent, move.new_range):
        move.page.run("Switch all nodes")

    move.wait_for_status("flannel-backend: none")
    assert "k3s on node1 still runs flannel" in move.page.run("Finish", status=1)
    move.turn_off(server, "Turn flannel off on the server")
    move.wait_for_status("restart k3s on node2,")
    assert "still runs flannel on node2" in move.page.run("Finish", status=1)
    move.turn_off(agent, "Restart each agent")
    move.traffic.has_kube_router = False
    move.replace_all_pods()

    move.wait_for_status("migration.from=")
    move.page.run("Finish")
    move.wait_for_status("No migration is in progress")
    move.replace_all_pods()

    for node in move.cluster.nodes:
        assert move.lines(node, rf"flannel|FLANNEL|cni0|networks/cbr0|{POLICY_RULES}") == []
        assert move.files_in_k3s(node) == []
    assert "weave-net.io/k3s" not in move.cluster.kubectl("get", "nodes", "-o", "json")
    move.weave("verify")
    print(move.page.shell("kubectl weave status"))
    assert move.page.unused == {"The short way"}
