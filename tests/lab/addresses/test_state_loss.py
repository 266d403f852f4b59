"""Files are lost while pods run. The node keeps its name, and its pods stay connected."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import Iterator

import pytest

from tests.lab.addresses.new_blocks import wait_until_routed
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave.ipam.v1 import ipam_pb2
from weave_client import Node as Client
from weave_lab import Lab, Node, Pod, traffic
from weave_lab.services import ALL, SERVICES, selected
from weave_model.prefix import Prefix, coalesce

pytestmark = pytest.mark.lab

PING_INTERVAL_S = 0.02


@pytest.fixture(scope="module")
def pods(cluster: Lab) -> Iterator[list[Pod]]:
    """Two pods on n1, one on n2."""
    places = [("n1", "l1"), ("n1", "l2"), ("n2", "l3")]
    made = [cluster.node(node).add_pod(name) for node, name in places]
    assert traffic.unreachable_pairs(made) == []
    yield made
    for node, name in places:
        cluster.node(node).delete_pod(name)
    # The next module finds a whole ring: n1 claims its former blocks only after it is ready.
    wait_until(lambda: all(map(has_whole_ring, cluster.nodes())))


def has_whole_ring(node):
    with Client(node.layout.run_dir) as client:
        ring = client.ipam.GetStatus(ipam_pb2.GetStatusRequest(), timeout=30).families[0].ring
    blocks = coalesce([Prefix.parse(block.prefix) for block in ring.blocks])
    return list(map(str, blocks)) == [ring.universe]


def peer_name(node: Node) -> str:
    name: str = json.loads(node.exec(["weave", "report"]).stdout)["Router"]["Name"]
    return name


@pytest.mark.parametrize(
    "lost", all_at_night([*(each.name for each in SERVICES), ALL], each_push=["ipam", ALL])
)
def test_node_keeps_its_name_and_addresses_after_loss_of_state(
    lost: str, n1: Node, pods: list[Pod]
) -> None:
    here, near, far = pods
    name = peer_name(n1)
    with traffic.flowing([(here, far), (far, near), (here, near)], PING_INTERVAL_S) as stop:
        n1.kill(lost)
        for service in selected(lost):
            n1.exec(["sh", "-c", f"rm -rf /var/lib/weave/{service.folder}/*"])
        n1.start(lost)
        n1.wait_ready()
        added = [n1.add_pod(f"l-new{number}") for number in range(4)]
        wait_until_routed([added[0], far])
        flows = stop()
    for pod in added:
        n1.delete_pod(pod.name)

    assert [flow.lost for flow in flows] == [0, 0, 0]
    assert len({pod.address for pod in (*added, *pods)}) == len(added) + len(pods)
    assert peer_name(n1) == name


def test_pods_behind_unreadable_records_stay_connected(n1, pods):
    here, _, far = pods
    damaged = {"router": "attachment/%", "ipam": "seen/%", "gossip": "own/endpoints%"}
    with traffic.flowing([(here, far)], PING_INTERVAL_S) as stop:
        for service, keys in damaged.items():
            n1.stop(service)
            path = n1.layout.state_dir / service / "state.db"
            with contextlib.closing(sqlite3.connect(path)) as db, db:
                db.execute("UPDATE entries SET value = x'ff' WHERE key LIKE ?", (keys,))
            n1.start(service)
        n1.wait_ready()
        [flow] = stop()
    status = n1.exec(["weave", "status"]).stdout
    n1.exec(["sh", "-c", "rm -r /var/lib/weave/*/unreadable"])

    assert flow.lost == 0
    assert here.address in n1.exec(["weave", "ps"]).stdout
    for service in damaged:
        assert f"unreadable record kept in /var/lib/weave/{service}/unreadable/" in status
    assert "unreadable" not in n1.exec(["weave", "status"]).stdout


def test_node_without_state_works_while_a_silent_peer_delays_its_claim(
    cluster: Lab, n1: Node, pods: list[Pod]
) -> None:
    here, _, far = pods
    silent = cluster.node("n3")

    def status() -> str:
        return n1.exec(["weave", "status", "ipam"]).stdout

    silent.kill("ipam")
    try:
        with traffic.flowing([(here, far), (far, here)], PING_INTERVAL_S) as stop:
            n1.kill("ipam")
            n1.exec(["sh", "-c", "rm -rf /var/lib/weave/ipam/*"])
            n1.start("ipam")
            n1.wait_ready()
            added = n1.add_pod("l-new")
            wait_until_routed([added, far])
            n1.delete_pod(added.name)
            waiting = status()
            flows = stop()
    finally:
        silent.start("ipam")
        silent.wait_ready()

    assert [flow.lost for flow in flows] == [0, 0]
    assert "IPs without an owner are unused: waiting for" in waiting
    wait_until(lambda: "without an owner" not in status())
