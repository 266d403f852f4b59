"""Nodes leave the cluster, come back, and are replaced or copied."""

from __future__ import annotations

import base64
import time

import pytest

from tests.k8s import figures
from tests.k8s.agents import log, network_reason, owners, peer_name, wait_ready
from tests.k8s.cluster import Cluster, KubeNode, wait
from tests.k8s.suite.disruption import lossless
from tests.k8s.workload import Counting, address, deploy, failures, remove, running
from weave.ipam.v1 import ring_pb2
from weave_gossip.kubernetes.configmap import decode_key

UNIVERSE = 1 << 16
RETURNED_S = 60
# The key `ipam/returns` of Coordination.
REGISTRATIONS = "ipam_2freturns"
STRANGER = bytes([2, 0, 0, 0, 0, 9])


def _uid(cluster: Cluster, node: KubeNode) -> str:
    found = cluster.kubectl("get", "node", node.name, "-o", "jsonpath={.metadata.uid}", check=False)
    return found.strip()


def _wait_for_agent(cluster, node):
    """The leftover conflist makes a new Node Ready while its pod still has the old status."""

    def is_up():
        return _uid(cluster, node) and network_reason(cluster, node) == "WeaveIsUp"

    return wait("the agent of the new Node works", is_up, 120) + wait_ready(cluster)


def _departures(cluster: Cluster) -> str:
    """What Events say of departed Nodes."""
    found = cluster.get("events", "--field-selector", "reason=WeaveNodeDeparted")["items"]
    return "\n".join(event["message"] for event in found)


def _owners(cluster: Cluster) -> dict[str, int]:
    """Addresses per peer, once all nodes see the same."""
    views: list[dict[str, int]] = []

    def agree() -> bool:
        views[:] = [owners(cluster, node) for node in cluster.nodes]
        return all(view == views[0] for view in views)

    wait("all nodes see one ring", agree)
    return views[0]


def _owns(cluster: Cluster, peer: str, observers: list[KubeNode]) -> bool:
    return any(peer in owners(cluster, node) for node in observers)


def _is_taken_over(cluster: Cluster, peer: str, observers: list[KubeNode]) -> bool:
    """Meanwhile the space has no owner, and `owners` finds a gap."""
    try:
        return not _owns(cluster, peer, observers)
    except AssertionError:
        return False


def _registrations(cluster: Cluster) -> tuple[int, ring_pb2.Returns]:
    """The lives that the peers have registered in the ConfigMap, and the revision of this entry."""
    data = cluster.get("configmap", "-n", "kube-system", "weave-net")["data"]
    revision, _, value = data[REGISTRATIONS].partition(":")
    return int(revision), ring_pb2.Returns.FromString(base64.b64decode(value))


def _records(cluster: Cluster) -> set[str]:
    """The kinds of ipam's records in the ConfigMap."""
    found = cluster.get(
        "configmap", "-n", "kube-system", "--field-selector=metadata.name=weave-net"
    )
    keys = [decode_key(key) for item in found["items"] for key in item["data"]]
    return {key.split("/")[1] for key in keys if key.startswith("ipam/")}


def _register_stranger(cluster: Cluster) -> None:
    """Registers a peer that no agent has ever met, and that has no Node."""
    revision, found = _registrations(cluster)
    found.lives.add(peer=STRANGER, nickname="node9")
    value = base64.b64encode(found.SerializeToString()).decode()
    cluster.patch(
        "/api/v1/namespaces/kube-system/configmaps/weave-net",
        {"data": {REGISTRATIONS: f"{revision + 1}:{value}"}},
    )


def _check_new_pods(cluster: Cluster, name: str) -> None:
    """New pods on all nodes get addresses that no other pod has, and reach each other."""
    deploy(cluster, name, 6)
    new = running(cluster, name)
    assert len({pod["spec"]["nodeName"] for pod in new}) == len(cluster.nodes)
    used = [address(pod) for pod in new + running(cluster, "web")]
    assert len(set(used)) == len(used)
    assert failures(cluster, new, new, "ping", "fetch") == []
    assert sum(_owners(cluster).values()) == UNIVERSE
    remove(cluster, name)


@pytest.mark.nightly
def test_node_registered_again_keeps_its_addresses_and_pods(cluster: Cluster) -> None:
    node = cluster.nodes[1]
    wait("each node has a ready pod", lambda: len(_nodes_with_pods(cluster)) == 3, 120)
    pods = running(cluster, "web")
    here = [pod for pod in pods if pod["spec"]["nodeName"] == node.name]
    there = [pod for pod in pods if pod["spec"]["nodeName"] != node.name]
    before, name, uid = _owners(cluster), peer_name(cluster, node), _uid(cluster, node)
    with Counting(cluster, here[0], there[0]) as traffic:
        cluster.kubectl("delete", "node", node.name)
        cluster.restart_kubelet(node)
        wait("the node is registered again", lambda: _uid(cluster, node) not in ("", uid), 60)
        wait_ready(cluster)
        # Twice what is waited before space is taken back.
        time.sleep(30)
        result = traffic.result()

    lossless("Node deleted and registered again", result)
    assert peer_name(cluster, node) == name
    assert _owners(cluster) == before
    assert network_reason(cluster, node) == "WeaveIsUp"
    wait("the same pods are ready", lambda: _uids(here) <= _uids(running(cluster, "web")), 120)
    deploy(cluster, "again", 3)
    assert failures(cluster, running(cluster, "again"), here + there[:2], "ping", "fetch") == []
    remove(cluster, "again")


def test_the_space_of_a_deleted_node_returns_within_60_seconds(cluster: Cluster) -> None:
    """It does not wait for a deleted node that registered, and died before it met another one."""
    gone, left = cluster.nodes[2], cluster.nodes[:2]
    peer = peer_name(cluster, gone)
    assert _owns(cluster, peer, left)
    assert len(_registrations(cluster)[1].lives) == len(cluster.nodes)
    _register_stranger(cluster)
    cluster.power_off(gone)

    cluster.kubectl("delete", "node", gone.name)
    seconds = wait("node3 owns nothing", lambda: _is_taken_over(cluster, peer, left), 90)

    figures.note("space of a deleted node returned after", f"{seconds:.0f} s")
    assert seconds <= RETURNED_S
    wait("an Event tells of it", lambda: gone.name in _departures(cluster), 30)
    assert _departures(cluster).count(gone.name) == 1
    # `owners` has seen that each address has one owner exactly.
    assert [sum(owners(cluster, node).values()) for node in left] == [UNIVERSE] * 2
    assert len(_registrations(cluster)[1].lives) == len(left)


def test_a_deleted_node_that_comes_back_with_its_disk_begins_a_new_life(cluster: Cluster) -> None:
    """Its store still lists the blocks that the test above gave to another node."""
    node = cluster.nodes[2]

    cluster.power_on(node)
    _wait_for_agent(cluster, node)

    _check_new_pods(cluster, "back")
    assert "This peer was removed" in log(cluster, node, "ipam")
    assert _owners(cluster)[peer_name(cluster, node)] > 0


@pytest.mark.nightly
def test_the_space_of_a_machine_replaced_at_once_returns(cluster: Cluster) -> None:
    """Though a node of its name is there all the time."""
    node, left = cluster.nodes[2], cluster.nodes[:2]
    old = peer_name(cluster, node)
    assert _owns(cluster, old, left)
    cluster.remove_machine(node)
    cluster.kubectl("delete", "node", node.name)

    cluster.start_node(node)
    start = time.monotonic()
    _wait_for_agent(cluster, node)
    wait("the old peer owns nothing", lambda: _is_taken_over(cluster, old, left), 90)
    seconds = time.monotonic() - start

    figures.note("space of a replaced machine returned after", f"{seconds:.0f} s")
    assert seconds <= RETURNED_S
    assert peer_name(cluster, node) != old
    _check_new_pods(cluster, "replaced")


@pytest.mark.nightly
def test_a_machine_with_a_copied_disk_becomes_a_new_peer(cluster: Cluster) -> None:
    original, copy = cluster.nodes[0], cluster.nodes[2]
    name, old = peer_name(cluster, original), peer_name(cluster, copy)
    cluster.remove_machine(copy)
    cluster.kubectl("delete", "node", copy.name)

    cluster.start_node(copy, copy_of=original)
    seconds = _wait_for_agent(cluster, copy)
    wait("the old peer owns nothing", lambda: _is_taken_over(cluster, old, [original]), 90)

    figures.note("a node joined and was Ready after", f"{seconds:.1f} s")
    assert "was copied from another machine" in log(cluster, copy, "gossip")
    assert peer_name(cluster, original) == name
    assert peer_name(cluster, copy) not in (name, old)
    _check_new_pods(cluster, "copied")


@pytest.mark.nightly
def test_nodes_write_the_records_of_a_deleted_configmap_again(cluster: Cluster) -> None:
    """The records are the first ring, the registrations, and the fences of the tests above."""
    records = _records(cluster)
    assert {"reclaims", "returns"} < records

    cluster.kubectl("delete", "configmap", "-n", "kube-system", "weave-net")
    deploy(cluster, "meanwhile", 3)
    seconds = wait("records of each kind are back", lambda: _records(cluster) >= records, 120)
    seconds += wait(
        "all nodes are registered",
        lambda: len(_registrations(cluster)[1].lives) == len(cluster.nodes),
        120,
    )

    figures.note("records of a deleted ConfigMap were back after", f"{seconds:.0f} s")
    assert sum(_owners(cluster).values()) == UNIVERSE
    new = running(cluster, "meanwhile")
    assert failures(cluster, new, new, "ping") == []
    remove(cluster, "meanwhile")


def _nodes_with_pods(cluster: Cluster) -> set[str]:
    return {pod["spec"]["nodeName"] for pod in running(cluster, "web")}


def _uids(pods):
    return {pod["metadata"]["uid"] for pod in pods}
