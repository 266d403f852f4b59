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
from tests.k8s.suite.disruption import lossless
from tests.k8s.workload import Counting, deploy, failures, remove, running

MANIFEST = ROOT / "charts" / "weave-net.yaml"
UNINSTALL = ROOT / "charts" / "weave-net-uninstall.yaml"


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

    # The agents of the other nodes have cleaned up by themselves.
    told = cluster.kubectl("logs", "-n", "kube-system", "job/weave-net-uninstall")
    assert set(re.findall(r"node\d", told)) == {broken.name}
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
    kinds = "serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings,cronjobs"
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
    remove(cluster, "plain")

    def uninstall() -> None:
        name = "weave-net-uninstall"
        cluster.kubectl("delete", "job", name, "-n", "kube-system")
        cluster.kubectl("apply", "-f", str(UNINSTALL))
        cluster.kubectl("create", "job", name, "-n", "kube-system", f"--from=cronjob/{name}")
        job = ["-n", "kube-system", "job/weave-net-uninstall", "--timeout=110s"]
        cluster.kubectl("wait", "--for=condition=complete", *job)
        assert "not cleaned up" not in cluster.kubectl("logs", *job[:3])
        cluster.kubectl("delete", "--ignore-not-found", "-f", str(UNINSTALL), "-f", str(MANIFEST))
        cluster.kubectl("delete", *secret)

    clean_uninstall(cluster, uninstall)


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
        jobs = ["jobs", "--all", "-n", "kube-system", "--timeout=110s"]
        cluster.kubectl("wait", "--for=condition=complete", *jobs)
    told = cluster.kubectl("logs", "-n", "kube-system", "job/weave-net-uninstall")
    assert "nothing is uninstalled" in told
    wait_ready(cluster)
