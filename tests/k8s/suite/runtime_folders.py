"""The chart and containerd use different CNI folders. `kubectl weave` names the value to set.

It needs a cluster that has never had the plugin, so it runs alone.
"""

import pytest

from tests.k8s.agents import CHART, all_ready, wait_ready
from tests.k8s.cluster import ROOT, wait
from tests.k8s.plugin import SYSTEM, plugin, results, wait_until_clean, wait_until_healthy
from tests.k8s.workload import create, remove, running
from weave_cli.cluster.check import OPTIONAL

pytestmark = pytest.mark.nightly


def apply_chart(cluster, *values, wait_for_agents=True):
    words = "upgrade", "--install", "weave-net", str(ROOT / CHART), "--set=maxUnavailable=3"
    cluster.helm(*words, *(f"--set={each}" for each in values))
    if wait_for_agents:
        wait("the agents are ready", lambda: all_ready(cluster), 180)
        cluster.kubectl("rollout", "status", *SYSTEM, "ds/weave-net")


@pytest.mark.usefixtures("clean_cluster")
def test_status_and_check_lead_to_the_right_folders(cluster):
    wrong = "cni.confDir=/run/other-conf", "cni.binDir=/run/other-bin"
    apply_chart(cluster, *wrong, wait_for_agents=False)

    def is_named():
        text = plugin(cluster, "status")[1]
        # Two runtimes have podman's network. That of node2 has none, so its agent starts.
        counts = map(text.count, ("outside of cni.confDir", "cni.confDir (now /run/other-conf)"))
        return tuple(counts) == (2, 1)

    wait("each node gets the advice", is_named, 120)

    advice = "cni.binDir=/opt/cni/bin"
    apply_chart(cluster, "cni.binDir=/run/other-bin")
    create(cluster, "waiting", 3, tolerations=[{"operator": "Exists"}])
    wait("each node gets the advice", lambda: plugin(cluster, "status")[1].count(advice) == 3)
    status, text = plugin(cluster, "check", "--timeout=20", *(f"--skip={n}" for n in OPTIONAL))
    assert (status, results(text)["pods"]) == (1, "FAIL")
    assert advice in text.partition("FAIL  pods")[2]

    apply_chart(cluster, advice)
    wait_ready(cluster)
    wait("the pods run", lambda: len(running(cluster, "waiting")) == 3, 120)
    wait_until_healthy(cluster)
    wait_until_clean(cluster)
    remove(cluster, "waiting")
