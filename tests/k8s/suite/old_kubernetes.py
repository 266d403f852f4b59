"""Kubernetes before 1.30: `KUBE_BIN_DIR=$(scripts/download-kubernetes 1.29)`."""

import re
import shutil
import subprocess

from tests.k8s import proxy
from tests.k8s.agents import CHART, wait_ready
from tests.k8s.cluster import ROOT, wait
from tests.k8s.plugin import SYSTEM, plugin, results, wait_until_clean
from tests.k8s.workload import deploy, failures, remove, running


def assert_hosts_are_clean(cluster):
    for node in cluster.nodes:
        wait(f"{node.name} is clean", lambda n=node: "weave" not in n.exec("ip", "-br", "link"))


def test_chart_installs_works_and_uninstalls(cluster):
    assert cluster.get("node", "node1")["status"]["nodeInfo"]["kubeletVersion"] < "v1.30"
    proxy.start(cluster, "iptables")
    notes = cluster.helm("install", "weave-net", str(ROOT / CHART))
    wait_ready(cluster, timeout_s=240)

    status, text = plugin(cluster, "check")

    assert "NOT limited to their own Node" in notes
    assert (status, results(text)["policy"]) == (0, "ok")
    assert "Succeeded" in cluster.helm("test", "weave-net")
    wait_until_clean(cluster)
    cluster.helm("uninstall", "weave-net", "--wait")
    assert_hosts_are_clean(cluster)


def test_plain_manifest_works_with_the_commands_of_its_header(cluster, tmp_path):
    def run_header(name):
        text = shutil.copy(ROOT / "charts" / name, tmp_path / name).read_text()
        for command in re.findall(r"(?m)^#   (.*)", text.partition("\n---")[0]):
            words = command.replace("weave-net-uninstall.yaml", f"{tmp_path}/{name}").split()
            if words[0] == "kubectl":
                cluster.kubectl(*(w.replace("weave-net.yaml", manifest) for w in words[1:]))
            else:
                subprocess.run(["sh", "-ec", command], cwd=tmp_path, check=True)

    manifest = str(tmp_path / "weave-net.yaml")
    wait("no agent is left", lambda: not cluster.get("pods", *SYSTEM, "-lname=weave-net")["items"])

    run_header("weave-net.yaml")
    wait_ready(cluster, timeout_s=240)
    deploy(cluster, "plain", 3)

    pods = running(cluster, "plain")
    assert failures(cluster, pods, pods, "ping", "fetch") == []
    remove(cluster, "plain")
    run_header("weave-net-uninstall.yaml")
    assert_hosts_are_clean(cluster)
