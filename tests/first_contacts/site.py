"""Two lab nodes with an API server, on which a test installs weave-net as the chart does."""

import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager

from tests.lab.install.test_uninstall import differences, dump, settle
from tests.lab.kubernetes import API, PODS, Cluster, pod_object
from tests.lab.migration.two_networks import _running, sh
from tests.migration import stand_in
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, service_view, services
from weave_lab.layout import LabLayout

# How long after the install a state is judged, at the latest.
MINUTE_S = 60
_CHART = {
    "WEAVE_PREFLIGHT": "true",
    "EXPECT_NPC": "true",
    "WEAVE_RANGE_FROM_CLUSTER": "true",
    "IPALLOC_RANGE": "",
}
_CONFIGMAPS = "/api/v1/namespaces/kube-system/configmaps"


class Site:
    """`probes` are commands that worked before the install. `held`: addresses of old pods."""

    def __init__(self, lab, stack):
        self.lab, self.nodes, self.stack = lab, lab.nodes(), stack
        self.cluster = Cluster(lab)
        self.probes = []
        self.held = set()
        self._sidecars = []
        self.cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        for node in self.nodes:
            shutil.copytree("/usr/lib/cni", node.layout.bin_dir, dirs_exist_ok=True)
            sh(node, "touch /run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf")
            self.set_ready(node, is_ready=False)

    # What a cluster may have

    def on_all(self, script):
        for node in self.nodes:
            sh(node, script)

    def outside(self, address):
        """A machine behind the default route, which all nodes reach."""
        wire = ["ip", "-n", self.lab.layout.wire_netns, "address", "add", address, "dev", "lo"]
        subprocess.run(wire, check=True)
        self.probes += [(node, ping(address)) for node in self.nodes]

    def pod_cidr(self, cidrs):
        proxy = {"config.conf": f"clusterCIDR: {cidrs}"}
        self.cluster.request(
            "POST", _CONFIGMAPS, {"metadata": {"name": "kube-proxy"}, "data": proxy}
        )

    def patch_node(self, node, changes):
        self.cluster.request("PATCH", f"/api/v1/nodes/{node.name}", changes)

    def set_ready(self, node, *, is_ready):
        ready = {"type": "Ready", "status": str(is_ready)}
        self.patch_node(node, {"status": {"conditions": [ready]}})

    def conflist(self, node, file, name, plugin):
        body = {"cniVersion": "0.4.0", "name": name, "plugins": [plugin]}
        (node.layout.conf_dir / file).write_text(json.dumps(body))
        (node.layout.conf_dir / file).chmod(0o600)
        self.set_ready(node, is_ready=True)

    def agent_pods(self, name, image="agent", folder="/etc/cni/net.d"):
        for node in self.nodes:
            owner = {"kind": "DaemonSet", "name": name}
            metadata = {"namespace": "kube-system", "name": f"{name}-{node.name}"}
            spec = {
                "nodeName": node.name,
                "hostNetwork": True,
                "containers": [{"image": image}],
                "volumes": [{"hostPath": {"path": folder}}],
            }
            pod = {"metadata": metadata | {"ownerReferences": [owner]}, "spec": spec}
            self.cluster.request("POST", "/api/v1/namespaces/kube-system/pods", pod)

    def stand_in(self, kind, *, keeps_running=True):
        peers = ",".join(node.address for node in self.nodes)
        with ExitStack() as agents:
            for index, node in enumerate(self.nodes, 1):
                options = kind, f"--index={index}", f"--peers={peers}"
                agents.enter_context(_running(node, stand_in.__file__, *options))
                self.set_ready(node, is_ready=True)
            self.old_pods(are_connected=keeps_running)
            if keeps_running:
                self.stack.push(agents.pop_all())

    def old_pods(self, *, are_connected=True):
        one, other = (node.add_pod(f"old-{node.name}") for node in self.nodes)
        for pod in (one, other):
            self.running_pod(pod.node, pod.name, pod.addresses)
        if are_connected:
            self.probes += [(one, ping(address)) for address in other.addresses]

    def running_pod(self, node, name, addresses):
        status = {
            "phase": "Running",
            "podIPs": [{"ip": each} for each in addresses],
            "containerStatuses": [{"state": {"running": {}}}],
        }
        self.cluster.request("POST", PODS, pod_object(node.name, name, "old") | {"status": status})
        self.held.update(addresses)

    # The steps of a user

    def install(self):
        for node in self.nodes:
            node.launch()
            node.launch("npc")
            account = LabLayout(self.lab.name).account_dir
            view = service_view.command(read_only_sysctls=False, account=account)
            variables = services.base_environment(self.lab.name, node.service_environment)
            command = [*node.enter(), *view, sys.executable, "-m", "weave_cli.sidecar"]
            with (node.layout.log_dir / "weave.log").open("ab") as log:
                self._sidecars.append(
                    subprocess.Popen(command, env=variables, stdout=log, stderr=log)
                )

    def stop(self):
        for sidecar in self._sidecars:
            sidecar.kill()
            sidecar.wait()
        for node in self.nodes:
            node.kill()
            node.kill("npc")

    def clean_up(self):
        """The commands of images/cleanup, after the agents have ended without a word."""
        self.stop()
        self.on_all(f"weave reset --files --force; {sys.executable} -m weave_router.cleanup")

    # What a user sees

    def problems(self, node):
        return json.loads(node.exec(["weave", "report"]).stdout)["ProblemList"]

    def first_problem(self, node):
        return "".join(f"{p['Cause']}. {p['Remedy']}" for p in self.problems(node)[:1])

    def log(self, node):
        return (node.layout.log_dir / "weave.log").read_text()

    def wait_until_named(self, node, cause):
        """In the list of problems, and in the log of the container `weave`."""
        for text in (self.first_problem, self.log):
            wait_until(
                lambda text=text: re.search(cause, text(node)),
                MINUTE_S,
                state=lambda: f"{self.problems(node)}\n{self.log(node)}\n{node.log('gossip')}",
            )

    def working_pods(self):
        for node in self.nodes:
            wait_until(
                lambda node=node: "ready: pods can be added" in self.log(node),
                MINUTE_S,
                state=lambda node=node: self.log(node) + node.log("gossip"),
            )
        one, other = (self.cluster.add_pod(n.name, f"new-{n.name}", "new") for n in self.nodes)
        for address in other.addresses:
            assert one.exec(ping(address)).returncode == 0
        return one, other

    def failing_probes(self):
        return [(where.name, words) for where, words in self.probes if where.exec(words).returncode]

    def snapshot(self):
        """Links, routes, rules, files and Nodes. Sockets and the state are the agent's own."""
        found = {}
        for node in self.nodes:
            settle(node)
            parts = dump(node)
            own = str(node.layout.state_dir)
            parts["files"] = {k: v for k, v in parts["files"].items() if not k.startswith(own)}
            parts["nftables"] = sh(node, "nft --stateless list ruleset 2>/dev/null")
            token = "Authorization: Bearer a-token"
            item = json.loads(sh(node, f"curl -sk -H '{token}' {API}/api/v1/nodes/{node.name}"))
            parts["Node"] = json.dumps(item, indent=0, sort_keys=True)
            found |= {
                f"{node.name} {kind}": part for kind, part in parts.items() if kind != "sockets"
            }
        return found

    def changes(self, before):
        return differences(before, self.snapshot())


def ping(address):
    return ["ping", "-n", "-c1", "-w10", address]


@contextmanager
def site(name, variables, host=""):
    spec = LabSpec(name, 2, environment=_CHART | variables, host=f"kubernetes,{host}")
    with Lab.create(spec) as lab, ExitStack() as stack:
        made = Site(lab, stack)
        stack.callback(made.stop)
        yield made
