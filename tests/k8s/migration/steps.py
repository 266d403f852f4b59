"""The steps of an operator who moves a cluster, and the checks after each."""

import re
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

import yaml

from tests.k8s import workload
from tests.k8s.agents import CHART
from tests.k8s.cluster import ROOT
from tests.k8s.migration import before, shop
from tests.k8s.migration.page import Page
from tests.waiting import wait_until

SYSTEM = ("-n", "kube-system")
# The set `deleted` has the former addresses of pods, whose clients get a reset.
LOOK = """
ip -br link; ip route show table all; iptables-save; iptables-legacy-save
nft list ruleset | sed '/set deleted/,/^\t}/d' | grep -v expires; ipset list -n
find /etc/cni/net.d /opt/cni/bin /var/lib/weave /var/lib/cni /run/flannel /run/stand-in ! -type d
"""
OLD_PARTS = {
    "weave": r"^weave |^weaver?-(?!host|wg)\S+$|vethwe|datapath|vxlan-6784|WEAVE|-[io] weave "
    r"|10\.32\.0\.0/12|port 6784|10-weave|bin/weave-(net|ipam|plugin)|netdata",
    "flannel": r"flannel|FLANNEL|cni0|networks/cbr0|10\.244\.0\.0/16",
    "calico": r"cali|192\.168\.",
    # A DEL during the finish creates host-local's lock again. The /15 is kube-proxy's.
    "canal": r"cali|canal|flannel|FLANNEL|k8s-pod-network/(?!lock$)|10\.42\.(?!0\.0/15)",
}


@dataclass(frozen=True)
class Case:
    kind: str
    proxy_mode: str
    wide_range: str
    iptables: str = "iptables"
    is_encrypted: bool = False
    # The vxlanMode of Calico's pool.
    mode: str = "Always"
    # Chart values besides those of the check.
    values: str = ""


class Move:
    """The steps of an operator. Each one ends with a check of the traffic so far."""

    def __init__(self, case, cluster, folder, traffic):
        self.case, self.cluster, self.folder, self.traffic = case, cluster, folder, traffic
        self.page = Page(cluster, folder, CHART=str(ROOT / CHART), CIDR=case.wide_range)
        self.old_range = before.RANGES[case.kind]
        self.old_daemonset = f"daemonset/{before.NAMES[case.kind]}"

    def old_manifest(self):
        kind, iptables, has_password = self.case.kind, self.case.iptables, self.case.is_encrypted
        return before.old_manifest(self.cluster, kind, iptables, has_password=has_password)

    def start_old_network(self):
        case, cluster = self.case, self.cluster
        before.furnish(cluster, case.iptables)
        old = self.old_manifest()
        (self.folder / "old-network.yaml").write_text(old)
        for manifest in (before.proxy_manifest(cluster, case.proxy_mode, self.old_range), old):
            cluster.kubectl("apply", "-f", "-", stdin=manifest)
        self.wait_for_old_agents()
        shop.create(cluster)
        cluster.kubectl(
            "wait", "--all", "--for=condition=Available", "--timeout=100s", "deployments"
        )
        assert all(map(self.old_parts, cluster.nodes))

    def wait_for_old_agents(self):
        self.cluster.kubectl("rollout", "status", *SYSTEM, self.old_daemonset)
        command = ("logs", *SYSTEM, "-l", f"name={before.NAMES[self.case.kind]}")
        wait_until(lambda: self.cluster.kubectl(*command).split().count("ready") == 3)

    def install(self):
        text = self.page.run("Check", status=1)
        assert self.case.wide_range in text
        assert "default/guarded" in text or self.case.kind in ("calico", "canal")
        assert before.PASSWORD not in text
        self.page.run("Widen kube-proxy's clusterCIDR")
        # The traffic begins only now: a kube-proxy that restarts can itself refuse a connection.
        for node in self.cluster.nodes:
            self.take_pods(node, self.old_range)
        self.prepare()
        values = yaml.safe_load(self.page.run("Check"))
        (self.new_range,), self.name = values["ipam"]["ranges"], values.get("name", "weave-net")
        if self.case.values:
            values |= yaml.safe_load(self.case.values)
            (self.folder / "migration.yaml").write_text(yaml.safe_dump(values))
        self.page.run("Install")
        self.wait_for_status("migration switch node1")
        self.traffic.has_policies = True

    def prepare(self):
        """Removes the other causes of a STOP. Weave Net and flannel have none."""

    @contextmanager
    def renewing_pods(self, node, expected_range):
        gone = [shop.find_pod(self.cluster, node, role).address for role in shop.ROLES]
        self.traffic.remove(node)
        yield
        now = self.take_pods(node, expected_range)
        (logger,) = self.pods_of(node, "logger")
        assert ip_address(workload.address(logger)) in ip_network(expected_range)
        # Each DEL has reached the plugin of its pod: no host port, route or lease is left.
        stale = "|".join(rf"\b{re.escape(each)}\b(?!/\d)" for each in set(gone) - set(now))
        wait_until(lambda: not self.lines(node, stale), state=lambda: self.lines(node, stale))

    def switch(self, node, heading="Switch one node"):
        with self.renewing_pods(node, self.old_range if "back" in heading else self.new_range):
            self.page.run(heading, NODE=node.name)
        assert not self.is_cordoned(node)

    def switch_against_a_budget(self, node):
        app = f"open-{node.name}"
        held = self.pods_of(node, app)
        self.cluster.kubectl("create", "pdb", app, f"--selector=app={app}", "--min-available=1")
        with self.renewing_pods(node, self.new_range):
            text = self.page.shell(f"kubectl weave migration switch {node.name} --wait=20", 1)
            print(text)
            assert f"PodDisruptionBudget holds default/{app}" in text
            assert self.pods_of(node, app) == held
            assert self.is_cordoned(node)
            self.cluster.kubectl("delete", "pdb", app)
            self.page.run("Switch one node", NODE=node.name)
        assert not self.is_cordoned(node)

    def switch_the_rest(self, plain, cordoned):
        self.cluster.kubectl("cordon", cordoned.name)
        with (
            self.renewing_pods(plain, self.new_range),
            self.renewing_pods(cordoned, self.new_range),
        ):
            self.page.run("Switch all nodes")
            assert list(filter(self.is_cordoned, self.cluster.nodes)) == [cordoned]
            self.cluster.kubectl("uncordon", cordoned.name)

    def is_cordoned(self, node):
        return self.cluster.get("node", node.name)["spec"].get("unschedulable", False)

    def pods_of(self, node, app):
        pods = workload.running(self.cluster, app)
        return [pod for pod in pods if pod["spec"]["nodeName"] == node.name]

    def restart_all_agents(self):
        self.cluster.kubectl("delete", "pods", *SYSTEM, "-l", f"name={self.name}")
        self.cluster.kubectl("rollout", "restart", *SYSTEM, self.old_daemonset)
        self.wait_for_old_agents()
        self.page.run("Install")
        self.traffic.verify()

    def remove_old_network(self):
        self.wait_for_status("delete the old manifest")
        self.page.run("Delete the old manifest")

    def finish(self):
        ours = "helm get manifest weave-net -n kube-system | kubectl get -o name -f -"
        objects = self.page.shell(ours)
        self.remove_old_network()
        assert self.page.shell(ours) == objects
        self.wait_for_status("migration.from=")
        self.page.run("Finish", NAME=self.name)
        self.wait_for_status("No migration is in progress")

    def take_pods(self, node, expected_range):
        pods = [shop.find_pod(self.cluster, node, role) for role in shop.ROLES]
        assert all(ip_address(pod.address) in ip_network(expected_range) for pod in pods), pods
        self.traffic.add(pods)
        return [pod.address for pod in pods]

    def wait_for_status(self, words):
        def status():
            return self.page.shell("weave migration status")

        wait_until(lambda: words in status(), 180, state=status)
        self.traffic.verify()

    def weave(self, *words):
        return self.cluster.kubectl("exec", *SYSTEM, f"ds/{self.name}", "--", "weave", *words)

    def old_parts(self, node):
        return self.lines(node, OLD_PARTS[self.case.kind])

    def lines(self, node, pattern):
        found = node.exec("sh", "-c", LOOK, check=False).splitlines()
        return [line for line in found if re.search(pattern, line)]
