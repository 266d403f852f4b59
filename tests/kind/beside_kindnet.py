"""`kubectl apply` on a real kind cluster that has kindnet, and the steps that the log names.

The node image has no kindnetd. So the test writes its conflist, routes and masquerade rules, and
runs a DaemonSet with its name and volumes. `make test-kind` runs this.
"""

import json
import re
import shutil

import pytest

from tests.k8s.conftest import ARCHIVE
from tests.k8s.ordinary_hosts import PLUGINS
from tests.k8s.suite.uninstall import MANIFEST
from tests.k8s.workload import IMAGE, server_pod
from tests.kind.cluster import NODE_IMAGE, equip, sysctls
from tests.visitor.machine import USER, machine
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

NODES = "kind-control-plane", "kind-worker"
CLUSTER = {
    "apiVersion": "kind.x-k8s.io/v1alpha4",
    "kind": "Cluster",
    "networking": {"disableDefaultCNI": True},
    "nodes": [{"role": "control-plane"}, {"role": "worker"}],
}
MASQUERADE = """
iptables -t nat -N KIND-MASQ-AGENT
iptables -t nat -A KIND-MASQ-AGENT -d 10.244.0.0/16 -j RETURN
iptables -t nat -A KIND-MASQ-AGENT -j MASQUERADE
iptables -t nat -A POSTROUTING -m addrtype ! --dst-type LOCAL -j KIND-MASQ-AGENT
"""
HOST = "ip -br link; ip route show table all; nft list tables; ls /etc/cni/net.d /opt/cni/bin"
LOGS = "kubectl logs -n kube-system -l name=weave-net -c weave --tail=-1"


def conflist(subnet):
    ipam = {
        "type": "host-local",
        "dataDir": "/run/cni-ipam-state",
        "routes": [{"dst": "0.0.0.0/0"}],
        "ranges": [[{"subnet": subnet}]],
    }
    ptp = {"type": "ptp", "ipMasq": False, "ipam": ipam, "mtu": 1500}
    portmap = {"type": "portmap", "capabilities": {"portMappings": True}}
    return {"cniVersion": "0.3.1", "name": "kindnet", "plugins": [ptp, portmap]}


def daemon_set(name, namespace, pod):
    labels = {"app": name}
    template = {
        "metadata": {"labels": labels},
        "spec": pod | {"tolerations": [{"operator": "Exists"}]},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }


class Laptop:
    def __init__(self, made):
        self.made = made

    def sh(self, script, **variables):
        return self.made.sh(script, USER, **variables)

    def feed(self, command, item):
        return self.sh(f'printf %s "$TEXT" | {command}', TEXT=json.dumps(item))

    def on(self, node, script):
        return self.sh(f'docker exec {node} sh -ec "$SCRIPT"', SCRIPT=script)

    def items(self, words):
        return json.loads(self.sh(f"kubectl get {words} -o json"))["items"]

    def state(self):
        nodes = [
            (n["spec"], [c["reason"] for c in n["status"]["conditions"]])
            for n in self.items("nodes")
        ]
        return [self.on(node, HOST) for node in NODES], nodes

    def pods_talk(self):
        """Returns the addresses of the pods if each reaches the other."""
        pods = self.items("pods -l app=web")
        addresses = [pod["status"].get("podIP", "") for pod in pods]
        calls = (
            f"kubectl exec {pod['metadata']['name']} -- python3 -c "
            f"\"import socket; socket.create_connection(('{address}', 8080), 3)\""
            for pod, address in zip(pods, reversed(addresses), strict=True)
        )
        works = (
            len(pods) == 2
            and all(addresses)
            and not self.made.run(" && ".join(calls), USER).returncode
        )
        return addresses if works else []

    def start_kindnet(self):
        nodes = self.items("nodes")
        for node in nodes:
            name = node["metadata"]["name"]
            self.sh(
                " && ".join(
                    f"docker cp /srv/{p} {name}:/opt/cni/bin" for p in ("ptp", "host-local")
                )
            )
            self.on(name, MASQUERADE)
            for other in (each for each in nodes if each is not node):
                gateway = other["status"]["addresses"][0]["address"]
                self.on(name, f"ip route add {other['spec']['podCIDR']} via {gateway}")
            tee = f"docker exec -i {name} tee /etc/cni/net.d/10-kindnet.conflist"
            self.feed(tee, conflist(node["spec"]["podCIDR"]))
        agent = {
            "hostNetwork": True,
            "terminationGracePeriodSeconds": 1,
            "containers": [
                {"name": "kindnet-cni", "image": IMAGE, "command": ["sleep", "infinity"]}
            ],
            "volumes": [{"name": "cni-cfg", "hostPath": {"path": "/etc/cni/net.d"}}],
        }
        self.feed("kubectl apply -f -", daemon_set("kindnet", "kube-system", agent))


@pytest.fixture
def laptop():
    before = sysctls()
    with machine("trixie") as made:
        made.start_docker()
        equip(made)
        for path in (ARCHIVE, MANIFEST, PLUGINS / "ptp", PLUGINS / "host-local"):
            shutil.copy(path, made.root / "srv")
        found = Laptop(made)
        found.feed(f"kind create cluster --image {NODE_IMAGE} --config -", CLUSTER)
        found.sh(f"kind load image-archive /srv/{ARCHIVE.name}")
        found.start_kindnet()
        found.feed("kubectl apply -f -", daemon_set("web", "default", server_pod()))
        yield found
    assert sysctls() == before


def test_manifest_harms_nothing_and_its_log_leads_to_a_working_network(laptop):
    wait_until(laptop.pods_talk, 180)
    old = laptop.pods_talk()
    laptop.sh("kubectl rollout status -n kube-system deployment/coredns --timeout=120s")
    before = laptop.state()

    laptop.sh(f"kubectl apply -f /srv/{MANIFEST.name}")

    def told():
        text = laptop.made.run(LOGS, USER).stdout
        return re.findall(r"kindnet serves this node.*delete daemonset.*", text)

    wait_until(lambda: len(told()) >= 2, 90, state=lambda: laptop.made.run(LOGS, USER).stdout)
    print(told()[0])
    assert laptop.state() == before
    assert laptop.pods_talk() == old

    for command in re.findall(r"`(.*?)`", told()[0]):
        laptop.sh(command)

    def is_served():
        said = laptop.made.run(LOGS, USER).stdout
        return said.count("ready: pods can be added") >= 2 and laptop.pods_talk()

    wait_until(is_served, 300, state=lambda: laptop.made.run(LOGS, USER).stdout)
    laptop.sh("kubectl rollout status -n kube-system daemonset/weave-net --timeout=120s")
    assert all("vethwepl" in laptop.on(node, "ip -br link") for node in NODES)
    print(laptop.sh("kubectl get pods -A -o wide"))
