"""The steps of docs/k3s.md on the stand-in."""

from __future__ import annotations

from pathlib import Path

import yaml

from tests.k8s.agents import CHART
from tests.k8s.cluster import ROOT, KubeNode
from tests.k8s.k3s.stand_in import BIN_DIR, CONF_DIR, PODS, K3s, on_disk
from tests.k8s.migration import shop
from tests.k8s.migration.page import Page
from tests.k8s.migration.steps import Move
from tests.waiting import wait_until

WIDE_RANGE = "10.40.0.0/14"
POLICY_RULES = r"KUBE-(ROUTER|POD-FW|NWPLCY|SRC|DST)-"


class K3sMove(Move):
    """The steps that differ from those for a network with a DaemonSet."""

    def __init__(self, k3s: K3s, folder: Path, traffic: shop.Traffic) -> None:
        self.k3s, self.cluster, self.traffic = k3s, k3s.cluster, traffic
        self.page = Page(self.cluster, folder, "k3s.md", CHART=str(ROOT / CHART))
        self.old_range, self.name = PODS, "weave-net"

    def start_old_network(self) -> None:
        self.k3s.start()
        shop.create(self.cluster)
        # A kubelet that restarts reports a pod with a readiness probe as not ready for a moment.
        for name in (f"{role}-{node.name}" for role in shop.ROLES for node in self.cluster.nodes):
            path = f"/api/v1/namespaces/default/services/{name}"
            self.cluster.patch(path, {"spec": {"publishNotReadyAddresses": True}})
        for node in self.cluster.nodes:
            self.take_pods(node, self.old_range)

    def run_on(self, node: KubeNode, heading: str) -> None:
        """The block ends with a restart of k3s."""
        service = "k3s" if node == self.k3s.server else "k3s-agent"
        script = f'systemctl() {{ echo "$@"; }}\n{self.page.take(heading)}'
        said = node.exec("env", f"CIDR={WIDE_RANGE}", f"SERVICE={service}", "sh", "-euc", script)
        assert said == f"restart {service}\n"
        self.k3s.restart(node)
        self.traffic.verify()

    def install(self) -> None:
        self.wait_for_status(f"cluster-cidr={WIDE_RANGE}")
        assert WIDE_RANGE in self.page.run("Check", status=1)
        for node in self.cluster.nodes:
            self.run_on(node, "Widen kube-proxy's CIDR")
        (self.new_range,) = yaml.safe_load(self.page.run("Check"))["ipam"]["ranges"]
        self.page.run("Install")
        self.wait_for_status("migration switch node1")
        self.traffic.has_kube_router = True
        self.traffic.has_policies = True

    def turn_off(self, node: KubeNode, heading: str) -> None:
        assert self.lines(node, POLICY_RULES)
        self.run_on(node, heading)
        wait_until(lambda: not self.lines(node, POLICY_RULES), 20)

    def replace_all_pods(self) -> None:
        for node in self.cluster.nodes:
            with self.renewing_pods(node, self.new_range):
                here = f"--field-selector=spec.nodeName={node.name}"
                self.cluster.kubectl("delete", "pods", here)

    def files_in_k3s(self, node: KubeNode) -> list[str]:
        """Those that weave-net has added."""
        folders = (on_disk(node, each) for each in (CONF_DIR, BIN_DIR))
        return [path.name for folder in folders for path in folder.glob("*weave*")]
