"""`kubeadm reset` leaves the state, the conflist and the devices. The tests follow each other."""

import base64
import ipaddress
import os

import pytest

from tests.k8s.agents import log, peer_name, wait_ready
from tests.k8s.cluster import ROOT, wait
from tests.k8s.conftest import ARCHIVE
from tests.k8s.kubeadm.machines import Machines
from tests.k8s.workload import address, deploy, failures, running

FIRST, SECOND = "10.244.0.0/16", "10.42.0.0/16"


@pytest.fixture(scope="module")
def machines():
    made = Machines(3)
    made.make([ARCHIVE])
    wait("all machines have booted", lambda: all(map(made.is_booted, made.nodes)), 300)
    yield made
    if not os.environ.get("KEEP"):
        made.down()


def make_cluster(machines, node, pods):
    machines.init(node, pods)
    machines.helm("install", "weave-net", str(ROOT / "charts/weave-net"))
    wait_ready(machines, 1, 240)


def assert_pods_talk(machines, name, nodes, cidr):
    wait_ready(machines, nodes, 240)
    deploy(machines, name, nodes)
    pods = running(machines, name)
    assert len({pod["spec"]["nodeName"] for pod in pods}) == nodes
    assert all(ipaddress.ip_address(address(pod)) in ipaddress.ip_network(cidr) for pod in pods)
    assert failures(machines, pods, pods, "fetch") == []
    record = machines.get("configmap", "-n", "kube-system", "weave-net")["data"]["ranges"]
    assert base64.b64decode(record.partition(":")[2]).decode() == cidr


def test_cluster_of_kubeadm_gets_its_pod_cidr(machines):
    first, worker, _ = machines.nodes

    make_cluster(machines, first, FIRST)
    machines.join(worker, first)

    assert_pods_talk(machines, "web", 2, FIRST)


def test_machine_that_was_reset_joins_its_cluster_again(machines):
    first, worker, _ = machines.nodes
    name = peer_name(machines, worker)
    machines.reset(worker)
    machines.kubectl("delete", "node", worker.name)
    # The controllers would do that within a minute.
    on_worker = f"--field-selector=spec.nodeName={worker.name}"
    machines.kubectl("delete", "pods", "--all-namespaces", on_worker, "--force")

    machines.join(worker, first)

    assert_pods_talk(machines, "again", 2, FIRST)
    assert peer_name(machines, worker) == name


def test_machines_that_were_reset_join_another_cluster_with_and_without_a_boot(machines):
    *reused, first = machines.nodes
    names = {peer_name(machines, node) for node in reused}
    for node in reversed(reused):
        machines.reset(node)
    machines.power_off(reused[0])
    machines.power_on(reused[0])
    make_cluster(machines, first, SECOND)
    wait("the machine has booted", lambda: machines.is_booted(reused[0]), 120)

    for node in reused:
        machines.join(node, first)

    assert_pods_talk(machines, "web", 3, SECOND)
    for node in reused:
        assert peer_name(machines, node) not in names
        assert "belongs to another cluster" in log(machines, node, "gossip")
        kept = {path.parts[-3] for path in node.folder.glob("weave/*/former-*/state.db")}
        assert kept == {"gossip", "ipam", "router"}
