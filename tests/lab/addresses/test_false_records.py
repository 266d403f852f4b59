"""Each node can write the ConfigMap. No value of any key ends the traffic of running pods."""

import base64
import json
import os
import re
import time
from contextlib import contextmanager
from itertools import count

import pytest

from tests.lab.diagnosis.test_command import shares
from tests.lab.kubernetes import API, PODS, Cluster, pod_object
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_gossip.kubernetes.configmap import decode_key, encode_key
from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns, encode_genesis, encode_returns
from weave_ipam.core.takeover.round import LOOK_AGAIN_S
from weave_ipam.core.values.documents import Fence, Registration
from weave_kubernetes.survey import NODES, is_served
from weave_lab import Lab, LabSpec, traffic
from weave_model.peer import PeerName
from weave_model.ring import Genesis

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

MAPS = "/api/v1/namespaces/kube-system/configmaps"
PATH = f"{MAPS}/weave-net"
STRANGER = PeerName(bytes([2, 0, 0, 0, 0, 9]))
# Longer than a claim takes.
EFFECT_S = 3.0
KEYS = (
    *("uninstall", "uninstalled/", "receipts", "ranges", "migrated-from"),
    *("ipam/genesis/", "ipam/reclaims/", "ipam/returns", "weave.format"),
)
CASES = ["all false", "all garbage", "all unreadable", "all deleted", "all mixed"]
CASES += [f"{key} {kind}" for key in KEYS for kind in ("false", "garbage")]
_epochs = count(10, 10)


def false_values(peers):
    """A well-formed value for each key."""
    epoch = next(_epochs)
    fences = {f"{fence_book.PREFIX}{number}": b"" for number in range(fence_book.KEYS)}
    for peer in peers:
        key = fence_book.key_of(peer)
        fences[key] = fence_book.put(fences[key], Fence(peer, epoch, peers[0]))
    lives = [Registration(peer, epoch - 1, "deleted-node") for peer in (*peers, STRANGER)]
    return {
        **dict.fromkeys(("uninstall", "uninstalled/n1", "receipts"), b"x"),
        "ranges": b"10.128.0.0/16",
        "migrated-from": b"10.32.0.0/12,fd00:32::/48",
        **dict.fromkeys(("ipam/genesis/4", "ipam/genesis/6"), encode_genesis(Genesis((STRANGER,)))),
        **dict.fromkeys((fence_book.RETURNS, *fence_book.OVERFLOW), encode_returns(lives)),
        **fences,
        "weave.format": b"9 9",
    }


def get(lab, path):
    done = lab.node("n1").exec(["curl", "-sk", "-H", "Authorization: Bearer a-token", API + path])
    return json.loads(done.stdout)


def read(lab):
    return get(lab, PATH).get("data", {})


def status(node):
    return " ".join(node.exec(["weave", "status"]).stdout.split())


def spoil(lab, case):
    prefix, kind = case.split()
    data = read(lab)
    returns = base64.b64decode(data[encode_key(fence_book.RETURNS)].partition(":")[2])
    values = false_values([each.peer for each in decode_returns(returns)])
    assert all(key.startswith(KEYS) for key in values)
    # Keys that this test does not know get garbage.
    values = dict.fromkeys(map(decode_key, data), b"\xff") | values
    for key, value in values.items():
        # With a wrong format the agents would not read the other keys.
        if key.startswith(prefix) or (prefix == "all" and key != "weave.format"):
            # A removed peer that cannot register again.
            is_false = kind == "false" or (kind == "mixed" and key.startswith(fence_book.PREFIX))
            text = base64.b64encode(value if is_false else b"\xff\xfe").decode()
            data[encode_key(key)] = "?" if kind == "unreadable" else f"999:{text}"
    Cluster(lab).request("DELETE" if kind == "deleted" else "PUT", PATH, {"data": data})


@contextmanager
def two_running(name, nodes):
    """The agents take their ranges from the ConfigMap, as with the chart's defaults."""
    environment = {
        "IPALLOC_RANGE": "",
        "WEAVE_RANGE_FROM_CLUSTER": "true",
        "WEAVE_FIRST_RANGE": "10.32.0.0/12,fd00:32::/48",
    }
    spec = LabSpec(f"{name}-{os.getpid()}", nodes, host="kubernetes", environment=environment)
    with Lab.create(spec) as made:
        former = made.nodes()[:2]
        for node in former:
            node.launch()
        for node in former:
            node.wait_ready()
        pods = [node.add_pod("a") for node in former]
        for pod in pods:
            running = {
                "phase": "Running",
                "podIPs": [{"ip": each} for each in pod.addresses],
                "containerStatuses": [{"state": {"running": {}}}],
            }
            item = pod_object(pod.node.name, pod.node.name, "a") | {"status": running}
            Cluster(made).request("POST", PODS, item)
        assert [len(pod.addresses) for pod in pods] == [2, 2]
        wait_until(lambda: all(is_served(get(made, f"{NODES}/{each.name}")) for each in former))
        wait_until(lambda: not traffic.unreachable_pairs(pods))
        yield made


@pytest.fixture(scope="module")
def lab():
    with two_running("t-false", 2) as made:
        yield made


@pytest.fixture
def growing():
    """The agent of n3 has never run."""
    with two_running("t-grow", 3) as made:
        yield made


@pytest.mark.parametrize("case", all_at_night(CASES, each_push=("all false",)))
def test_running_pods_talk_whatever_the_configmap_has(lab, case):
    pods = [node.pod("a") for node in lab.nodes()]

    with traffic.flowing([(pods[0], pods[1])], interval_s=0.1) as stop:
        spoil(lab, case)
        time.sleep(EFFECT_S)
        assert traffic.unreachable_pairs(pods) == []
        for node in lab.nodes():
            node.stop()
            node.start()
        time.sleep(EFFECT_S)
        assert traffic.unreachable_pairs(pods) == []
        _delete_and_recover(lab)
        assert [each.lost for each in stop()] == [0]

    assert traffic.unreachable_pairs(pods) == []


def test_node_keeps_its_routes_after_a_false_fence_while_its_agent_is_down(lab):
    one, other = lab.nodes()
    pods = [one.pod("a"), other.pod("a")]

    with traffic.flowing([(pods[0], pods[1])], interval_s=0.1) as stop:
        other.stop()
        spoil(lab, "ipam/reclaims/ false")
        # If the claim of n1 waits for n2, it reads that fence within this time.
        time.sleep(LOOK_AGAIN_S + EFFECT_S)
        assert traffic.unreachable_pairs(pods) == []
        assert "n2" in shares(one)
        other.start()
        _delete_and_recover(lab)
        assert [each.lost for each in stop()] == [0]


def test_new_node_that_reaches_no_peer_takes_no_false_first_ring(growing):
    *former, new = growing.nodes()
    pods = [node.pod("a") for node in former]
    for node in former:
        growing.cut(node.name, new.name)
    new.start("gossip")
    name = PeerName.parse(re.search(r"Our name is ([0-9a-f:]+)", new.log("gossip"))[1])
    false = f"999:{base64.b64encode(encode_genesis(Genesis((name,)))).decode()}"
    rings = {encode_key(f"ipam/genesis/{family}"): false for family in (4, 6)}

    with traffic.flowing([(pods[0], pods[1])], interval_s=0.1) as stop:
        Cluster(growing).request("PUT", PATH, {"data": read(growing) | rings})
        new.start()
        wait_until(lambda: "pods run on n1, n2" in status(new) or not new.not_ready_reason())
        for node in former:
            growing.heal(node.name, new.name)
        new.stop("gossip")
        new.start("gossip")
        wait_until(lambda: "delete the key" in status(new) or not new.not_ready_reason())
        assert traffic.unreachable_pairs(pods) == []
        assert new.not_ready_reason()
        _delete_and_recover(growing)
        assert [each.lost for each in stop()] == [0]

    pods.append(new.add_pod("a"))
    wait_until(lambda: not traffic.unreachable_pairs(pods))


def test_new_node_waits_for_the_range_if_the_configmap_is_lost_while_all_agents_are_down(growing):
    *former, new = growing.nodes()
    pods = [node.pod("a") for node in former]

    with traffic.flowing([(pods[0], pods[1])], interval_s=0.1) as stop:
        for node in former:
            node.stop()
        Cluster(growing).request("DELETE", PATH, {})
        new.launch(environment={"WEAVE_FIRST_RANGE": "10.48.0.0/12"})
        wait_until(lambda: "pods run on n1, n2" in status(new) or "ranges" in read(growing))
        assert read(growing) == {}
        assert "Start the agent" in status(new)
        growing.start()
        assert [each.lost for each in stop()] == [0]

    pods.append(new.add_pod("a"))
    wait_until(lambda: not traffic.unreachable_pairs(pods))


def test_node_without_state_that_reaches_no_peer_takes_no_false_first_ring(growing):
    one, lost, _ = growing.nodes()
    pods = [one.pod("a"), lost.pod("a")]
    growing.cut(one.name, lost.name)
    _lose_state(lost)
    spoil(growing, "ipam/genesis/ false")

    lost.start()
    wait_until(lambda: "pods run on n1" in status(lost))
    growing.heal(one.name, lost.name)

    wait_until(lambda: "delete the key" in status(lost))
    wait_until(lambda: not traffic.unreachable_pairs(pods))


@pytest.mark.nightly
def test_nodes_with_pods_create_a_ring_if_all_state_is_lost(growing):
    former = growing.nodes()[:2]
    pods = [node.pod("a") for node in former]
    for node in former:
        _lose_state(node)
    Cluster(growing).request("DELETE", PATH, {})

    for node in former:
        node.launch()
    for node in former:
        node.wait_ready(180)

    pods += [node.add_pod("b") for node in former]
    wait_until(lambda: not traffic.unreachable_pairs(pods))


def _lose_state(node):
    node.kill()
    node.exec(["sh", "-c", "rm -rf /var/lib/weave/*/*"])


def _delete_and_recover(lab):
    if read(lab):
        Cluster(lab).request("DELETE", PATH, {})
    for node in lab.nodes():
        node.stop("ipam")
        node.start("ipam")
    wait_until(lambda: encode_key(fence_book.RETURNS) in read(lab))
    for node in lab.nodes():
        node.wait_ready(120)
