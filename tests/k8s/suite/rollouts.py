"""A faulty update stops at its first node, and evicts nothing."""

import json
import time

import pytest

from tests.k8s.agents import CHART, agents, ready_since, tainted_nodes, wait_ready
from tests.k8s.cluster import ROOT, wait
from tests.k8s.suite.disruption import lossless
from tests.k8s.workload import Counting, is_ready, running
from tests.tiers import all_at_night
from weave_router.kernel.host.wireguard import WireguardDevices

# Longer than minReadySeconds, and than the toleration of the pods.
WATCH_S = 12
SYSTEM = ("-n", "kube-system")
# The values, and what the log or the status of the first new pod says.
FAULTS = {
    "image": ({"image": {"tag": "absent", "pullPolicy": "Never"}}, "ErrImageNeverPull"),
    "secret": ({"mesh": {"secret": {"existingSecret": "another"}}}, "wrong secret"),
    "sleeve": (
        {"encryption": "on", "resources": {"sleeve": {"requests": {"cpu": 1000}}}},
        "waits for the process `weave_sleeve`",
    ),
}
if WireguardDevices.is_possible():
    # Such a kernel encrypts without sleeve.
    del FAULTS["sleeve"]


@pytest.fixture(scope="module")
def healthy(cluster):
    """The agents before the updates. Each update begins where the last one has stopped."""
    password = "--from-literal=password=the-secret-of-another-cluster"
    cluster.kubectl("create", "secret", "generic", "another", password, *SYSTEM)
    revision = json.loads(cluster.helm("status", "weave-net", "-o", "json"))["version"]
    # Helm would delete it while the release uses the other one.
    keep = ["secret", "weave-net-mesh", *SYSTEM, "--overwrite"]
    cluster.kubectl("annotate", *keep, "helm.sh/resource-policy=keep")
    yield {pod["metadata"]["name"] for pod in agents(cluster)}
    cluster.helm("rollback", "weave-net", str(revision))
    wait_ready(cluster)
    cluster.kubectl("delete", "secret", "another", *SYSTEM)


@pytest.mark.parametrize("fault", all_at_night(FAULTS, each_push=("image",)))
def test_rollout_stops_at_the_first_node(cluster, impatient, healthy, fault):
    values, words = FAULTS[fault]
    since = ready_since(cluster)

    def story():
        new = [pod for pod in agents(cluster) if pod["metadata"]["name"] not in healthy]
        logs = [cluster.kubectl("logs", p["metadata"]["name"], *SYSTEM, check=False) for p in new]
        return str([pod["status"] for pod in new] + logs)

    with Counting(cluster, *impatient[:2]) as one, Counting(cluster, *impatient[1:]) as other:
        cluster.helm("upgrade", "weave-net", str(ROOT / CHART), "-f-", stdin=json.dumps(values))
        wait(f"the first new agent says: {words}", lambda: words in story(), 120)
        time.sleep(WATCH_S)
        for traffic in (one, other):
            lossless(f"rollout with a faulty {fault}", traffic.result())

    (stopped,) = (pod for pod in agents(cluster) if pod["metadata"]["name"] not in healthy)
    assert not is_ready(stopped)
    assert sum(map(is_ready, agents(cluster))) == 2
    assert ready_since(cluster) == since
    assert running(cluster, "impatient") == impatient
    if fault != "secret":
        assert tainted_nodes(cluster) == {stopped["spec"]["nodeName"]}
