"""A lab with a stand-in for an old network, and pods of both networks.

Only pods of `web` may reach those of `db`. A DNAT rule on each node is the Service of each pod.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.lab.encryption.encrypted_lab import router_of
from tests.lab.kubernetes import FROM_WEB, PODS, Cluster, pod_object
from tests.migration import calico_stand_in, stand_in, talk
from tests.migration.old_host import RANGES
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_kubernetes.old_networks import felix
from weave_lab import Lab, LabSpec, Node, Pod


def sh(place: Node | Pod, script: str) -> str:
    done = place.exec(["sh", "-ec", script])
    assert done.returncode == 0, (script, done.stdout, done.stderr)
    return done.stdout


def status(node: Node) -> router_pb2.GetStatusResponse:
    with router_of(node) as router:
        return router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True, timeout=60)


def finish(node: Node) -> router_pb2.FinishMigrationResponse:
    with router_of(node) as router:
        return router.FinishMigration(router_pb2.FinishMigrationRequest(), timeout=60)


class TwoNetworks:
    def __init__(self, lab: Lab, kind: str, stack: ExitStack) -> None:
        self.lab, self.kind, self.stack = lab, kind, stack
        self.cluster = Cluster(lab)
        self.option = {"WEAVE_MIGRATION_FROM": RANGES[kind]}
        self.pods: dict[str, Pod] = {}
        self._services: dict[str, str] = {}
        self._agents = stack.enter_context(ExitStack())

    def start_old(self, iptables: str = "iptables", others: str = "") -> None:
        """Starts the old agents, or starts them again."""
        self._agents.close()
        peers = ",".join(node.address for node in self.lab.nodes())
        for index, node in enumerate(self.lab.nodes(), 1):
            options = f"{self.kind} --index {index} --peers {peers} --iptables {iptables} {others}"
            module = stand_in if self.kind in stand_in.RANGES else calico_stand_in
            self._agents.enter_context(_running(node, module.__file__, *options.split()))

    def start_new(self) -> None:
        for node in self.lab.nodes():
            sh(node, "mkdir -p /run/staged")
            for service in ("npc", "gossip", "router"):
                node.launch(service, environment=self.option)
            node.launch()
        for node in self.lab.nodes():
            wait_until(
                lambda node=node: ".conflist\n" in sh(node, "ls /run/staged"),
                240,
                state=lambda node=node: node.log("router") + node.log("cni-shim"),
            )

    def add(self, *names: str) -> None:
        """Each name is network, app and node: `old-web-n1`."""
        for name in names:
            network, app, where = name.split("-")
            node, ours = self.lab.node(where), "/etc/cni/net.d/00.conflist"
            sh(node, f"cp /run/staged/*.conflist {ours}" if network == "new" else f"rm -f {ours}")
            pod = self.pods[name] = self.cluster.add_pod(where, name, app)
            state = {"phase": "Running", "podIP": pod.address, "podIPs": [{"ip": pod.address}]}
            item = pod_object(where, name, app) | {"status": state}
            self.cluster.request("PUT", f"{PODS}/{name}", item)
            self.stack.enter_context(_running(pod, talk.__file__, "serve"))
            service = self._services[name] = f"10.96.0.{len(self._services) + 1}"
            for each in self.lab.nodes():
                sh(each, f"iptables -t nat -A PREROUTING -d {service} -j DNAT --to {pod.address}")

    def delete(self, network: str) -> None:
        for name in [name for name in self.pods if name.startswith(network)]:
            self.lab.node(self.pods.pop(name).node.name).delete_pod(name)
            self.cluster.request("DELETE", f"{PODS}/{name}", {})

    def stop_old(self) -> None:
        self._agents.close()

    def unset_option(self) -> None:
        for node in self.lab.nodes():
            node.stop("router")
            node.launch("router")
        wait_until(lambda: all(s.ready and s.paths for s in map(status, self.lab.nodes())))

    def wait_right(self) -> None:
        """Returns when each pod sees the true source of each other one, or the policy blocks it."""
        wait_until(lambda: not self._wrong(), state=lambda: "\n".join(self._wrong()))

    def _wrong(self) -> list[str]:
        runs = []
        for name, pod in self.pods.items():
            others = (each for each in self.pods.values() if each is not pod)
            targets = {a: o.name for o in others for a in (o.address, self._services[o.name])}
            runs.append((name, targets, pod.spawn(_python(talk.__file__, "ask", *targets))))
        wrong = []
        for name, targets, run in runs:
            answers = json.loads(run.communicate()[0])
            for (address, target), seen in zip(targets.items(), answers, strict=True):
                is_allowed = "-web-" in name or "-db-" not in target
                if seen != (self.pods[name].address if is_allowed else talk.BLOCKED):
                    wrong.append(f"{name} to {target} at {address}: {seen}")
        return wrong


@contextmanager
def two_networks(
    kind: str, variables: Mapping[str, str] | None = None, nodes: int = 2
) -> Iterator[TwoNetworks]:
    """Neither network runs yet. Our conflist is kept aside, so `add` chooses the network."""
    environment = {"EXPECT_NPC": "true", "WEAVE_CONF_DIR": "/run/staged", **(variables or {})}
    if kind == "weave":
        environment["WEAVE_BASE_PORT"] = "6793"
    spec = LabSpec("t-migrate", nodes, "10.48.0.0/12", environment, host="kubernetes")
    with Lab.create(spec) as lab, ExitStack() as stack:
        made = TwoNetworks(lab, kind, stack)
        made.cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        made.cluster.put_policy("only-web", FROM_WEB)
        for node in lab.nodes():
            # As kube-proxy does.
            sh(node, "iptables -t mangle -A FORWARD -m conntrack --ctstate INVALID -j DROP")
        yield made


def _python(file: str, *arguments: str) -> list[str]:
    # A node may not see the checkout.
    return [sys.executable, "-Sc", Path(file).read_text(), *arguments]


@contextmanager
def _running(place: Node | Pod, file: str, *arguments: str) -> Iterator[None]:
    pinned = "env", f"FELIX_IPTABLESMARKMASK={felix.MASK}"
    command = [*place.enter(), *pinned, *_python(file, *arguments)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "ready\n"
            yield
        finally:
            process.kill()
