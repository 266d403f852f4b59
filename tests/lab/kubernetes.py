"""A lab with npc, an API server, and one policy: only pods of `web` may reach those of `db`.

The pod objects have no addresses. So a node can learn the addresses and labels of remote pods only
from the mesh.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import grpc

from tests.waiting import wait_until
from weave.npc.v1 import npc_pb2
from weave_client import Node as Client
from weave_client.errors import NotAnswering
from weave_lab import Lab, LabSpec, Pod

API = "https://10.99.0.254:6443"
PODS = "/api/v1/namespaces/default/pods"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
FROM_WEB = {
    "podSelector": {"matchLabels": {"app": "db"}},
    "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}],
}


class Cluster:
    """The lab and its API server."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def request(self, method: str, path: str, item: dict[str, Any]) -> str:
        token = ["-H", "Authorization: Bearer a-token"]
        command = ["curl", "-sSkf", "-X", method, *token, "-d", "@-", f"{API}{path}"]
        done = self.lab.node("n1").exec(command, stdin=json.dumps(item))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add_pod(self, node: str, name: str, app: str, ports: Sequence[Any] = ()) -> Pod:
        self.request("POST", PODS, pod_object(node, name, app))
        return self.lab.node(node).add_pod(name, f"uid-{name}", ports)

    def put_policy(self, name: str, spec: dict[str, Any]) -> None:
        """Adds a policy. Returns when each npc that follows the API server has it."""
        before = self._counted_policies()
        self.submit_policy(name, spec)
        wait_until(
            lambda: not before.items() & self._counted_policies().items(),
            state=self._counted_policies,
        )

    def submit_policy(self, name: str, spec: dict[str, Any]) -> None:
        """Adds a policy, and does not wait for npc."""
        metadata = {"namespace": "default", "name": name}
        self.request("POST", POLICIES, {"metadata": metadata, "spec": spec})

    def relabel(self, pod: Pod, app: str) -> None:
        self.request("PUT", f"{PODS}/{pod.name}", pod_object(pod.node.name, pod.name, app))

    def _counted_policies(self) -> dict[str, int]:
        counts = {}
        for node in self.lab.nodes():
            with (
                contextlib.suppress(grpc.RpcError, NotAnswering),
                Client(node.layout.run_dir) as client,
            ):
                status = client.npc.GetStatus(npc_pb2.GetStatusRequest(), timeout=5)
                if status.ready and not status.HasField("stale"):
                    counts[node.name] = status.policies
        return counts


def pod_object(node: str, name: str, app: str) -> dict[str, Any]:
    labels = {"app": app}
    metadata = {"namespace": "default", "name": name, "uid": f"uid-{name}", "labels": labels}
    return {"metadata": metadata, "spec": {"nodeName": node, "containers": [{}]}}


@contextlib.contextmanager
def cluster_with_npc(
    name: str, nodes: int, variables: Mapping[str, str], prepare=None
) -> Iterator[Cluster]:
    """`variables` are further options of all services. `prepare` gets the lab before its start."""
    environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh", **variables}
    spec = LabSpec(name=name, nodes=nodes, host="kubernetes", environment=environment)
    with Lab.create(spec) as lab:
        made = Cluster(lab)
        made.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        if prepare:
            prepare(lab)
        for node in lab.nodes():
            node.launch("npc")
        lab.start()
        made.put_policy("only-web", FROM_WEB)
        yield made


def passes(source: Pod, target: Pod) -> bool:
    return source.exec(["ping", "-n", "-c1", "-W1", target.address]).returncode == 0
