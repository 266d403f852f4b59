"""An uninstall leaves nothing, or names what it has left and the command that removes it."""

import re
import shlex

import pytest

from tests.k8s.agents import CHART, agents, install, tainted_nodes, wait_ready
from tests.k8s.cluster import ROOT, ClusterError, wait
from tests.k8s.plugin import SYSTEM, plugin
from tests.k8s.residue import clean_helm_uninstall, clean_uninstall
from tests.k8s.suite.uninstall import MANIFEST, run_job_as_documented, uninstall_as_documented
from tests.k8s.workload import IMAGE, deploy, failures, remove, running

pytestmark = pytest.mark.usefixtures("clean_cluster")


def upgrade(cluster, *values):
    cluster.helm("upgrade", "weave-net", str(ROOT / CHART), "--reuse-values", *values)


def clean_up(cluster, *options):
    def run():
        assert plugin(cluster, "cleanup", *options) == (0, "All nodes are clean.\n")

    clean_uninstall(cluster, run)


def test_half_rolled_out_release_with_all_features_leaves_nothing(cluster):
    install(cluster, {"encryption": "on", "networkPolicy": {"record": ["*"]}})
    upgrade(cluster, "--set-json", 'extraEnv=[{"name":"WEAVE_MESH_PORT","value":"no port"}]')
    wait("the new gossip is named", lambda: '"no port"' in plugin(cluster, "status")[1], 90)

    clean_helm_uninstall(cluster)


def test_node_that_is_down_is_named_and_cleaned_later(cluster):
    install(cluster, {"fastPath": "auto"})
    down = cluster.nodes[2]
    cluster.power_off(down)
    wait("its agent counts as not ready", lambda: "is down" in plugin(cluster, "status")[1], 90)

    with pytest.raises(ClusterError) as failure:
        cluster.helm("uninstall", "weave-net")

    assert re.findall(r"(?m)^\s+(node\d): ", str(failure.value)) == [down.name]
    command = re.search(r"run: kubectl weave cleanup (.*)", str(failure.value))[1]
    cluster.power_on(down, images="pause.tar")
    cluster.kubectl("delete", "job", *SYSTEM, "weave-net-cleanup")
    assert "weave" in str(list((down.folder / "cni-conf").iterdir()))
    clean_up(cluster, *shlex.split(command), "--timeout=120")


def test_release_whose_image_is_missing_is_removed_as_documented(cluster):
    install(cluster, {})
    assert plugin(cluster, "cleanup", f"--image={IMAGE}")[0] == 2
    upgrade(cluster, "--set=image.tag=missing,image.pullPolicy=Never")
    wait("one node has lost its agent", lambda: "ErrImageNeverPull" in str(agents(cluster)))
    assert tainted_nodes(cluster)

    with pytest.raises(ClusterError):
        cluster.helm("uninstall", "weave-net", "--timeout=15s")

    assert "weave-net" not in cluster.helm("list", "--all")
    clean_up(cluster, f"--image={IMAGE}")


def test_hook_that_kubectl_has_applied_harms_no_node(cluster):
    install(cluster, {})
    deploy(cluster, "stays", 3)
    hook = "--dry-run=server", "--show-only=templates/cleanup.yaml", "--is-upgrade"
    rendered = cluster.helm("template", "weave-net", str(ROOT / CHART), *hook)
    cluster.kubectl("apply", "-f", "-", stdin=rendered)
    job = "job/weave-net-cleanup"
    cluster.kubectl("wait", "--for=condition=complete", *SYSTEM, job, "--timeout=60s")
    assert "still installed" in cluster.kubectl("logs", *SYSTEM, job)

    # The DaemonSet alone, as an interrupted cleanup leaves it. The agents make way for its pods.
    cluster.kubectl("apply", "-f", "-", stdin=rendered)
    place = '{"spec":{"template":{"spec":{"nodeSelector":%s}}}}'
    patch = "patch", "daemonset", "weave-net", *SYSTEM, "--patch"
    cluster.kubectl(*patch, place % '{"no":"node"}')
    cleaners = "pods", *SYSTEM, "--selector=app=weave-net-cleanup"
    wait("a pod refuses", lambda: "weave-net is installed" in str(cluster.get(*cleaners)), 90)
    cluster.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=rendered)

    pods = running(cluster, "stays")
    assert failures(cluster, pods, pods, "fetch") == []
    cluster.kubectl(*patch, place % '{"no":null}')
    wait_ready(cluster)
    remove(cluster, "stays")
    clean_helm_uninstall(cluster)


def test_manifest_that_was_only_deleted_is_cleaned_with_one_command(cluster):
    cluster.kubectl("apply", "-f", str(MANIFEST))
    wait_ready(cluster)
    cluster.kubectl("delete", "--ignore-not-found", "-f", str(MANIFEST))
    cluster.kubectl("delete", "secret", *SYSTEM, "weave-net-mesh")

    clean_up(cluster, f"--image={IMAGE}")


def test_rendered_chart_with_own_values_is_cleaned_also_by_a_second_job(cluster):
    """The manifest of the uninstall has the default values, as with Argo CD."""
    values = "--set=encryption=on,fastPath=auto,web.enabled=true,web.viewer=true"
    rendered = cluster.helm("template", "weave-net", str(ROOT / CHART), values)
    cluster.kubectl("apply", "-f", "-", stdin=rendered)
    wait_ready(cluster)
    cluster.kubectl("rollout", "status", *SYSTEM, "statefulset/weave-net-viewer")
    down = cluster.nodes[2]
    cluster.power_off(down)
    wait("its agent counts as not ready", lambda: "is down" in plugin(cluster, "status")[1], 90)

    told, _ = run_job_as_documented(cluster)
    assert re.findall(r"(?m)^\s+(node\d): ", told) == [down.name]
    cluster.power_on(down, images="pause.tar")

    def repeat():
        uninstall_as_documented(cluster)
        cluster.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=rendered)

    clean_uninstall(cluster, repeat)
