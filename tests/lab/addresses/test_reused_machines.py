"""Machines bring the state of another cluster or Node. The tests follow each other in one lab."""

import base64
import json
import os
import subprocess

import pytest

from tests.lab.addresses.test_copied_disk import copy_state, forget, peer_name
from tests.lab.addresses.test_false_records import PATH, read
from tests.lab.kubernetes import Cluster
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, traffic
from weave_lab.services import SERVICES

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

OURS = "10.42.0.0/16,fd00:42::/48"
SYSTEM = "/api/v1/namespaces/kube-system"


def created(name, nodes, ranges):
    """With the chart's defaults, so the agents take their ranges from the cluster."""
    variables = {"IPALLOC_RANGE": "", "WEAVE_RANGE_FROM_CLUSTER": "true"}
    spec = LabSpec(
        name=f"{name}-{os.getpid()}",
        nodes=nodes,
        host="kubernetes",
        environment=variables | {"WEAVE_FIRST_RANGE": ranges},
    )
    lab = Lab.create(spec)
    Cluster(lab).request("POST", SYSTEM.rpartition("/")[0], namespace(name))
    return lab


def namespace(uid):
    return {"metadata": {"name": "kube-system", "uid": uid}}


def record(lab):
    return base64.b64decode(read(lab)["ranges"].partition(":")[2]).decode()


def boot(node):
    """Afterwards only the disk is left."""
    for pod in node.pods():
        node.delete_pod(pod.name)
    node.kill()
    forget(node)
    (node.layout.run_dir / "gossip/ranges.json").unlink(missing_ok=True)


def kept_aside(node):
    return {path.parts[-3] for path in node.layout.state_dir.glob("*/former-*/state.db")}


def assert_joins(lab, *nodes):
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_ready(90)
    pods = [lab.node("n1").pod("first"), *(node.add_pod("new") for node in nodes)]
    assert len({pod.address for pod in pods}) == len(pods)
    assert all(pod.address.startswith("10.42.") and len(pod.addresses) == 2 for pod in pods)
    wait_until(lambda: not traffic.unreachable_pairs(pods))
    assert record(lab) == OURS
    assert lab.node("n1").not_ready_reason() is None
    assert "another machine uses" not in lab.node("n1").log("ipam")


@pytest.fixture(scope="module")
def lab():
    with created("t-reuse", 3, OURS) as made:
        made.node("n1").start()
        made.node("n1").wait_ready()
        made.node("n1").add_pod("first")
        yield made


@pytest.mark.parametrize("ranges", ["10.244.0.0/16", OURS])
def test_machine_of_another_cluster_joins_as_a_new_peer(lab, ranges):
    reused = lab.node("n2")
    boot(reused)
    with created("t-former", 2, ranges) as former:
        there = former.node("n2")
        there.start()
        there.wait_ready()
        there.add_pod("old")
        name = peer_name(there)
        there.kill()
        copy_state(there, reused)
        # `kubeadm reset` without a boot leaves this file and the devices.
        found = there.layout.run_dir / "gossip/ranges.json"
        subprocess.run(["cp", "-a", found, reused.layout.run_dir / "gossip"], check=True)
        reused.exec(["ip", "link", "add", "vxlan-6784", "type", "vxlan", "id", "1"])
        reused.exec(["ip", "link", "set", "vxlan-6784", "alias", f"weave peer {name}"])

    assert_joins(lab, reused)

    assert peer_name(reused) != name
    assert kept_aside(reused) == {"gossip", "ipam", "router"}
    assert "belongs to another cluster" in reused.log("gossip")


def test_new_peer_keeps_its_name_through_a_restart(lab):
    node = lab.node("n2")
    name = peer_name(node)
    node.stop()

    node.start()

    node.wait_ready()
    assert peer_name(node) == name


def test_two_clones_of_a_deleted_node_become_two_peers(lab):
    image, other = lab.node("n2"), lab.node("n3")
    name = peer_name(image)
    boot(image)
    copy_state(image, other)
    cluster = Cluster(lab)
    cluster.request("DELETE", "/api/v1/nodes/n2", {})
    addresses = [{"type": "InternalIP", "address": image.layout.address}]
    item = {"metadata": {"name": "n4", "uid": "uid-n4"}, "status": {"addresses": addresses}}
    cluster.request("POST", "/api/v1/nodes", item)
    image.launch(environment={"WEAVE_KUBE_NODE": "n4", "WEAVE_NICKNAME": "n4"})

    assert_joins(lab, image, other)

    assert len({name, peer_name(image), peer_name(other)}) == 3
    assert {service.folder for service in SERVICES} >= kept_aside(other) >= {"gossip", "ipam"}


def test_running_nodes_correct_a_record_that_contradicts_them(lab):
    Cluster(lab).request("DELETE", "/api/v1/nodes/n3", {})
    false = base64.b64encode(b"10.244.0.0/16").decode()

    Cluster(lab).request("PUT", PATH, {"data": read(lab) | {"ranges": f"999:{false}"}})

    wait_until(lambda: record(lab) == OURS)
    assert json.loads(lab.node("n1").exec(["weave", "report"]).stdout)["Ready"]
