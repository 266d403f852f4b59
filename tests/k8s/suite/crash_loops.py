"""Each service ends again and again, as under a memory limit. Running pods notice nothing."""

import os
from ipaddress import ip_address, ip_network

import pytest

from tests.k8s.agents import agents, log, ready_since, tainted_nodes, wait_ready
from tests.k8s.cluster import PODS, wait
from tests.k8s.suite.disruption import lossless
from tests.k8s.workload import Counting, address, create, failures, is_ready, remove, running
from tests.tiers import all_at_night

# CI sets a shorter time. The kubelet's back-off makes each outage at least 10 s longer.
CRASH_LOOP_S = int(os.environ.get("CRASH_LOOP_S") or 60)
# The module of each container, and the reason of a failed ADD. Without one, pods can be added.
SERVICES = {
    "npc": ("weave_npc", "npc does not answer"),
    "router": ("weave_router", "router does not answer"),
    "ipam": ("weave_ipam", "ipam does not answer"),
    "cni-shim": ("weave_cni_shim", "weave-net does not answer"),
    "gossip": ("weave_gossip", ""),
}


@pytest.mark.parametrize("container", all_at_night(SERVICES, each_push=("router",)))
def test_crash_loop_harms_no_running_pod(cluster, impatient, container):
    module, reason = SERVICES[container]
    since, name = ready_since(cluster), f"without-{container}"
    with Counting(cluster, *impatient[:2]) as one, Counting(cluster, *impatient[1:]) as other:
        kill_again_and_again(cluster, module)
        wait("no agent is ready", lambda: not any(map(is_ready, agents(cluster))))
        if reason:
            wait("all nodes keep new pods away", lambda: len(tainted_nodes(cluster)) == 3)
        # As the pods of many DaemonSets do.
        create(cluster, name, 3, tolerations=[{"operator": "Exists"}])
        if reason:
            wait("an ADD fails with the reason", lambda: reason in _failed_adds(cluster, name))
        wait("the kills end", lambda: not _is_killing(cluster), CRASH_LOOP_S + 30)
        wait_ready(cluster, timeout_s=240)
        wait("the new pods run", lambda: len(running(cluster, name)) == 3, 120)
        for traffic in (one, other):
            lossless(f"crash loop of {container} for {CRASH_LOOP_S} s", traffic.result())

    new = running(cluster, name)
    assert ready_since(cluster) == since
    assert _uids(running(cluster, "impatient")) == _uids(impatient)
    assert all(ip_address(address(pod)) in ip_network(PODS) for pod in new)
    assert failures(cluster, impatient[:1], new, "ping") == []
    assert f"{container} does not answer" in log(cluster, cluster.nodes[0], "weave")
    remove(cluster, name)


def kill_again_and_again(cluster, module):
    # The process ids are those of the node's namespace, so no other process is found.
    loop = f"while :; do pkill -9 -f '^python3 -m {module}( |$)'; sleep 0.3; done"
    for node in cluster.nodes:
        cluster.start_program(node, "kills", "timeout", str(CRASH_LOOP_S), "sh", "-c", loop)


def _is_killing(cluster):
    return any(node.exec("pgrep", "-x", "timeout", check=False) for node in cluster.nodes)


def _failed_adds(cluster, name):
    events = cluster.get("events", "--field-selector", "reason=FailedCreatePodSandBox")["items"]
    return str([each["message"] for each in events if name in each["involvedObject"]["name"]])


def _uids(pods):
    return {pod["metadata"]["uid"] for pod in pods}
