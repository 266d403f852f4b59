"""An uninstall leaves nothing."""

from __future__ import annotations

import pytest

from tests.k8s import figures
from tests.k8s.agents import CHART, wait_ready
from tests.k8s.cluster import ROOT, Cluster
from tests.k8s.residue import clean_helm_uninstall, clean_uninstall
from tests.k8s.workload import deploy, failures, remove, running

MANIFEST = ROOT / "charts" / "weave-net.yaml"
UNINSTALL = ROOT / "charts" / "weave-net-uninstall.yaml"


def test_uninstall_leaves_nothing(cluster: Cluster) -> None:
    # The tests before this one have installed it. Alone, this test does.
    cluster.helm("upgrade", "--install", "weave-net", str(ROOT / CHART))
    wait_ready(cluster)
    remove(cluster, "web")

    seconds = clean_helm_uninstall(cluster)

    figures.note("helm uninstall", f"{seconds:.1f} s")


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
        cluster.kubectl("delete", "--ignore-not-found", "-f", str(UNINSTALL), "-f", str(MANIFEST))
        cluster.kubectl("delete", *secret)

    clean_uninstall(cluster, uninstall)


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
