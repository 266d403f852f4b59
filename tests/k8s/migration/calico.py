"""The steps of docs/calico.md, and a manifest for the stand-in of Calico or Canal."""

import json
import re

import yaml

from tests.k8s.cluster import ROOT
from tests.k8s.conformance.suites import cluster_policy_definition
from tests.k8s.definitions import wait_until_served
from tests.k8s.migration import before
from tests.k8s.migration.page import Page
from tests.k8s.migration.steps import SYSTEM, Move
from tests.waiting import wait_until

GROUP = "crd.projectcalico.org"
_KINDS = {
    "ippools": "IPPool",
    "felixconfigurations": "FelixConfiguration",
    "globalnetworkpolicies": "GlobalNetworkPolicy",
}
_CLUSTER_POLICY = {
    "apiVersion": "policy.networking.k8s.io/v1alpha2",
    "kind": "ClusterNetworkPolicy",
    "metadata": {"name": "kept"},
    "spec": {
        "tier": "Admin",
        "priority": 1,
        "subject": {"namespaces": {"matchLabels": {"vault": "true"}}},
        "ingress": [{"action": "Deny", "from": [{"namespaces": {}}]}],
    },
}


def calico_object(kind, name, **spec):
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


class CalicoMove(Move):
    """The steps that differ from those for flannel."""

    def __init__(self, case, cluster, folder, traffic):
        super().__init__(case, cluster, folder, traffic)
        self.own_page = Page(cluster, folder, "calico.md")

    def old_manifest(self):
        case, name = self.case, before.NAMES[self.case.kind]
        peers = ",".join(node.address for node in self.cluster.nodes)
        start = f"/usr/bin/python3 {ROOT}/tests/migration"
        options = f"--peers {peers} --iptables {case.iptables} --index ${{NODE#node}}"
        own = f"--mode {case.mode} --cni-dir /var/lib/cni"
        command = f"{start}/calico_stand_in.py {case.kind} {own} {options}"
        env = [{"name": "FELIX_DEFAULTENDPOINTTOHOSTACTION", "value": "ACCEPT"}]
        agents = before.daemonset(name, "calico", command, env)
        containers = agents["spec"]["template"]["spec"]["containers"]
        containers[0]["name"] = "calico-node"
        settings = {"Network": self.old_range, "Backend": {"Type": "vxlan"}}
        if case.kind == "canal":
            env = [{"name": "FLANNELD_IP_MASQ", "value": "true"}]
            subnets = ",".join(f"10.42.{node.number}.0/24" for node in self.cluster.nodes)
            command = f"{start}/stand_in.py k3s --subnets {subnets} {options}"
            containers += before.daemonset(name, "flannel", command, env)["spec"]["template"][
                "spec"
            ]["containers"]
        data = {"net-conf.json": json.dumps(settings)}
        return before.listed(
            before.system_object("v1", "ConfigMap", name, data=data),
            *(_definition(*each) for each in _KINDS.items()),
            yaml.safe_load(cluster_policy_definition().read_text()),
            agents,
        )

    def start_old_network(self):
        super().start_old_network()
        self.create(_CLUSTER_POLICY)
        self.add_settings()

    def add_settings(self):
        """Calico creates these objects at its first start."""
        wait_until_served(self.cluster, [f"{plural}.{GROUP}" for plural in _KINDS])
        self.create(calico_object("FelixConfiguration", "default"))
        pool = {"cidr": self.old_range, "vxlanMode": self.case.mode, "natOutgoing": True}
        self.create(calico_object("IPPool", "default-ipv4-ippool", **pool))

    def create(self, item):
        self.cluster.kubectl("create", "-f", "-", stdin=json.dumps(item))

    def prepare(self):
        """An install before the remedies changes nothing, and the remedies lose no request."""
        self.create(calico_object("GlobalNetworkPolicy", "vault", selector="role == 'vault'"))
        self.install_too_early("does not enforce these policies: vault")
        assert "these policies: vault" in self.page.run("Check", status=1).replace("\n#   ", " ")
        self.cluster.kubectl("delete", f"globalnetworkpolicies.{GROUP}", "vault")
        self.wait_for_refusal("Felix would clear the packet marks")
        self.cluster.helm("uninstall", "weave-net", "--wait")

        commands = re.findall(r"(?m)^# {5}(kubectl .*)", self.page.run("Check", status=1))
        print(self.page.shell("\n".join(commands)))
        self.wait_for_old_agents()
        self.traffic.verify()

    def install_too_early(self, words):
        values = f"migration.from={self.old_range},ipam.ranges={{10.200.0.0/16}}"
        self.page.shell(f"helm install weave-net $CHART -n kube-system --set '{values}'")
        self.wait_for_refusal(words)

    def wait_for_refusal(self, words):
        def logs():
            chosen = "-l", "name=weave-net", "-c", "gossip", "--tail=3"
            return self.cluster.kubectl("logs", *SYSTEM, *chosen, check=False)

        wait_until(lambda: logs().count(words) >= len(self.cluster.nodes), 180, state=logs)
        assert not any(self.lines(node, r"^weave |inet weave") for node in self.cluster.nodes)
        self.traffic.verify()

    def remove_old_network(self):
        self.wait_for_status("docs/calico.md")
        self.own_page.run("Remove Calico")
        self.stop_as_calico_does()
        assert self.cluster.get("clusternetworkpolicy", "kept")

        def unavailable():
            return re.findall("CalicoIsDown|network-unavailable", json.dumps(nodes()))

        def nodes():
            return self.cluster.get("nodes")

        wait_until(lambda: not unavailable(), 30, state=unavailable)

    def stop_as_calico_does(self):
        down = {"type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown"}
        patch = "--patch", json.dumps({"status": {"conditions": [down]}})
        for node in self.cluster.nodes:
            self.cluster.kubectl("patch", "node", node.name, "--subresource=status", *patch)


def _definition(plural, kind):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": GROUP,
        "scope": "Cluster",
        "names": {"plural": plural, "kind": kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": f"{plural}.{GROUP}"}
    version = "apiextensions.k8s.io/v1"
    return {
        "apiVersion": version,
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }
