"""An uninstall leaves nothing."""

from __future__ import annotations

import re
import shlex

import pytest

from tests.k8s import figures
from tests.k8s.agents import CHART, agents, wait_ready
from tests.k8s.cluster import ROOT, Cluster, wait
from tests.k8s.first_contacts import crash_router, free_router_port
from tests.k8s.plugin import plugin
from tests.k8s.residue import clean_helm_uninstall, clean_uninstall
from tests.k8s.suite.account import assert_uninstall_job_is_limited
from tests.k8s.suite.disruption import lossless
from tests.k8s.workload import Counting, deploy, failures, remove, running

MANIFEST = ROOT / "charts" / "weave-net.yaml"


def test_uninstall_leaves_nothing_although_one_router_crashes(cluster: Cluster) -> None:
    # The tests before this one have installed it. Alone, this test does.
    cluster.helm("upgrade", "--install", "weave-net", str(ROOT / CHART))
    wait_ready(cluster)
    remove(cluster, "web")
    broken = cluster.nodes[2]
    crash_router(cluster, broken)

    try:
        wait("the status has the cause", lambda: ":6784" in plugin(cluster, "status")[1], 30)
        seconds = clean_helm_uninstall(cluster)
    finally:
        free_router_port(broken)

    figures.note("helm uninstall", f"{seconds:.1f} s")


@pytest.mark.usefixtures("clean_cluster")
@pytest.mark.nightly
def test_helm_takes_over_the_install_of_a_manifest(cluster):
    secret = ["secret", "-n", "kube-system", "weave-net-mesh"]
    cluster.kubectl("apply", "-f", str(MANIFEST.parent))
    wait_ready(cluster)
    deploy(cluster, "plain", 3)
    pods, before = running(cluster, "plain"), cluster.get(*secret)["data"]

    with Counting(cluster, *pods[:2]) as traffic:
        _take_over_as_documented(cluster)
        lossless("Helm takes over a manifest", traffic.result())

    assert cluster.get(*secret)["data"] == before
    kinds = (
        "serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings,cronjobs,daemonsets"
    )
    assert cluster.get(kinds, "-A", "-l", "app.kubernetes.io/managed-by=kubectl")["items"] == []
    # Helm can also remove what kubectl has set.
    values = "--set=networkPolicy.enabled=false,maxUnavailable=100%"
    cluster.helm("upgrade", "weave-net", str(ROOT / CHART), "--reuse-values", values)
    wait_ready(cluster)
    assert "EXPECT_NPC" not in str([pod["spec"] for pod in agents(cluster)])
    remove(cluster, "plain")
    jobs = ["jobs", "-n", "kube-system", "-l", "app.kubernetes.io/managed-by=kubectl"]
    wait("the Job of the secret has deleted itself", lambda: not cluster.get(*jobs)["items"])
    clean_helm_uninstall(cluster)


@pytest.mark.nightly
def test_plain_manifest_installs_and_uninstalls(cluster: Cluster) -> None:
    secret = ["secret", "-n", "kube-system", "weave-net-mesh"]
    # The whole folder, with the manifest of the uninstall.
    cluster.kubectl("apply", "-f", str(MANIFEST.parent))
    wait_ready(cluster)
    deploy(cluster, "plain", 6)
    pods = running(cluster, "plain")
    before = cluster.get(*secret)["data"]

    _apply_rendered_chart_again(cluster)

    assert cluster.get(*secret)["data"] == before
    assert running(cluster, "plain") == pods
    assert failures(cluster, pods, pods, "ping", "fetch") == []
    assert_uninstall_job_is_limited()
    remove(cluster, "plain")

    clean_uninstall(cluster, lambda: uninstall_as_documented(cluster))


def run_job_as_documented(cluster):
    """Returns the log of the Job, and the remaining commands."""
    section = (ROOT / "docs/upgrade.md").read_text().partition("### Without Helm")[2]
    block = re.search(r"```sh\n(.*?)```", section, re.DOTALL)[1]
    block = re.sub(r"\S+\.yaml", lambda name: str(MANIFEST.parent / name[0]), block)
    commands = [shlex.split(line)[1:] for line in block.splitlines()]
    return [cluster.kubectl(*words) for words in commands[:5]][-1], commands[5:]


def uninstall_as_documented(cluster):
    told, others = run_job_as_documented(cluster)
    assert told == "All nodes are clean.\n"
    for words in others:
        cluster.kubectl(*words)


def _take_over_as_documented(cluster):
    (block,) = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/installers.md").read_text(), re.DOTALL)
    helm, *others = map(shlex.split, block.replace("$CHART", str(ROOT / CHART)).splitlines())
    if not cluster.helm("version", "--short").startswith("v3"):
        helm.append("--server-side=false")
    cluster.helm(*helm[1:])
    for words in others:
        cluster.kubectl(*words[1:])


def _apply_rendered_chart_again(cluster):
    """The second time even with the hook that uninstalls."""
    for options in ([], ["--set=alwaysRenderHooks=true", "--skip-tests"]):
        cluster.kubectl("delete", "jobs", "-n", "kube-system", "-l", "name=weave-net")
        rendered = cluster.helm("template", "weave-net", str(ROOT / CHART), *options)
        cluster.kubectl("apply", "-f", "-", stdin=rendered)
    job = "job/weave-net-cleanup", "-n", "kube-system", "--timeout=110s"
    cluster.kubectl("wait", "--for=condition=complete", *job)
    told = cluster.kubectl("logs", "-n", "kube-system", "job/weave-net-cleanup")
    assert "still installed" in told
    cluster.kubectl("delete", "job", "-n", "kube-system", "weave-net-cleanup")
    wait_ready(cluster)
