"""Each node can write the ConfigMap. No value of any key ends the traffic of running pods."""

import base64
import json
import os
import time
from itertools import count

import pytest

from tests.lab.kubernetes import API, PODS, Cluster, pod_object
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_gossip.kubernetes.configmap import decode_key, encode_key
from weave_ipam import fence_book
from weave_ipam.codec.coordination import decode_returns, encode_genesis, encode_returns
from weave_ipam.core.documents import Fence, Registration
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


def read(lab):
    done = lab.node("n1").exec(["curl", "-sk", "-H", "Authorization: Bearer a-token", API + PATH])
    return json.loads(done.stdout).get("data", {})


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


@pytest.fixture(scope="module")
def lab():
    """The agents take their ranges from the ConfigMap, as with the chart's defaults."""
    environment = {
        "IPALLOC_RANGE": "",
        "WEAVE_RANGE_FROM_CLUSTER": "true",
        "WEAVE_FIRST_RANGE": "10.32.0.0/12,fd00:32::/48",
    }
    name = f"t-false-{os.getpid()}"
    with Lab.up(LabSpec(name=name, nodes=2, host="kubernetes", environment=environment)) as made:
        pods = [node.add_pod("a") for node in made.nodes()]
        for pod in pods:
            status = {"phase": "Running", "podIPs": [{"ip": each} for each in pod.addresses]}
            item = pod_object(pod.node.name, pod.node.name, "a") | {"status": status}
            Cluster(made).request("POST", PODS, item)
        assert [len(pod.addresses) for pod in pods] == [2, 2]
        wait_until(lambda: not traffic.unreachable_pairs(pods))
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


def _delete_and_recover(lab):
    if read(lab):
        Cluster(lab).request("DELETE", PATH, {})
    for node in lab.nodes():
        node.stop("ipam")
        node.start("ipam")
    wait_until(lambda: encode_key(fence_book.RETURNS) in read(lab))
    for node in lab.nodes():
        node.wait_ready(120)
