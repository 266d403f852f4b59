"""Helm and `kubectl apply` beside Weave Net, whose objects have the names of ours.

It has a cluster of its own, so it runs alone. The tests follow each other.
"""

import os
import re
import shlex
import time

import pytest

from tests.k8s.agents import CHART, agents, tainted_nodes
from tests.k8s.cluster import ROOT, Cluster, ClusterError, wait
from tests.k8s.conftest import ARCHIVE
from tests.k8s.first_contacts import snapshot, wait_until_logs_say
from tests.k8s.migration import before
from tests.k8s.plugin import SYSTEM
from tests.k8s.suite.uninstall import MANIFEST
from tests.k8s.workload import deploy, failures, running

CAUSE = "Weave Net serves this node"


def apply_weave_net(cluster):
    manifest = before.old_manifest(cluster, "weave", "iptables", has_password=False)
    cluster.kubectl("apply", "-f", "-", stdin=manifest)
    cluster.kubectl("rollout", "status", *SYSTEM, "daemonset/weave-net", "--timeout=100s")


def old_agents(cluster):
    return [pod for pod in agents(cluster) if "weave-kube" in pod["spec"]["containers"][0]["image"]]


def log(cluster):
    return cluster.kubectl("logs", *SYSTEM, "-l", "name=weave-net", "--tail=-1", check=False)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(2, pods=before.RANGES["weave"], services="10.96.0.0/16")
    try:
        made.up([ARCHIVE, *before.write_images(tmp_path_factory.mktemp("images"))])
        before.furnish(made, "iptables")
        apply_weave_net(made)
        wait("the stand-ins are ready", lambda: log(made).split().count("ready") == 2)
        deploy(made, "old", 2)
        # A rollout replaces all agents at once that are younger than our minReadySeconds.
        time.sleep(6)
        yield made
    finally:
        if not os.environ.get("KEEP"):
            made.down()


def test_helm_refuses(cluster):
    with pytest.raises(ClusterError, match="weave-net"):
        cluster.helm("install", "weave-net", str(ROOT / CHART))

    assert len(old_agents(cluster)) == 2


def test_agent_of_the_manifest_changes_nothing(cluster):
    found, old = snapshot(cluster), running(cluster, "old")

    cluster.kubectl("apply", "-f", str(MANIFEST))

    wait("the log names Weave Net", lambda: CAUSE in log(cluster), 90)
    assert snapshot(cluster) ^ found == set()
    assert tainted_nodes(cluster) == set()
    assert failures(cluster, old, old, "fetch") == []
    # The rollout stops at the agent that waits.
    assert old_agents(cluster)


@pytest.mark.xfail(strict=True, reason="kubectl replaces the DaemonSet of the same name")
def test_manifest_leaves_all_agents_of_weave_net(cluster):
    assert len(old_agents(cluster)) == 2


def test_pods_of_weave_net_hold_the_agents_when_its_last_agent_is_gone(cluster):
    found, old = snapshot(cluster), running(cluster, "old")

    cluster.kubectl("delete", "pods", *SYSTEM, "-l", "name=weave-net")

    wait_until_logs_say(cluster, f"{CAUSE}.*manifest again")
    assert old_agents(cluster) == []
    assert snapshot(cluster) ^ found == set()
    assert failures(cluster, old, old, "fetch") == []


def test_steps_of_the_log_bring_weave_net_back(cluster):
    command = re.search(rf"{CAUSE}.*?`kubectl (.*?)`", log(cluster))[1]

    cluster.kubectl(*shlex.split(command))
    apply_weave_net(cluster)

    assert len(old_agents(cluster)) == 2
    deploy(cluster, "later", 2)
    assert failures(cluster, running(cluster, "later"), running(cluster, "old"), "fetch") == []
