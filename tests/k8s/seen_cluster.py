"""Renders the chart against a simulated API server, so that `lookup` sees a cluster."""

import asyncio
from pathlib import Path

import pytest

from tests.k8s.rendering import Object, render
from weave_kubernetes.testing.api_server import TOKEN, FakeApiServer, node

NAME = "weave-net-mesh"
SECRET: Object = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": NAME, "annotations": {"meta.helm.sh/release-name": "weave-net"}},
    "data": {"password": "a2VwdA=="},
}


@pytest.fixture
def present(server: FakeApiServer) -> Object:
    """The Secret that an installation has created."""
    server.objects["/api/v1"] = kinds("v1", "secrets", "Secret")
    namespaces = {"name": "namespaces", "namespaced": False, "kind": "Namespace", "verbs": ["get"]}
    server.objects["/api/v1"]["resources"].append(namespaces)
    server.objects["/api/v1/namespaces/kube-system"] = {"apiVersion": "v1", "kind": "Namespace"}
    server.objects["/api/v1"]["resources"].append(namespaces | {"name": "nodes", "kind": "Node"})
    server.objects["/api/v1/nodes"] = {
        "apiVersion": "v1",
        "kind": "NodeList",
        "items": [node("n1", "10.200.0.1", "fd99::1")],
    }
    rbac = "rbac.authorization.k8s.io/v1"
    server.objects[f"/apis/{rbac}"] = kinds(rbac, "clusterroles", "ClusterRole")
    server.objects["/api/v1"]["resources"] += kinds("v1", "configmaps", "ConfigMap")["resources"]
    server.objects["/apis/apps/v1"] = kinds("apps/v1", "daemonsets", "DaemonSet")
    server.objects[f"/api/v1/namespaces/kube-system/secrets/{NAME}"] = made = dict(SECRET)
    return made


def kinds(group: str, resource: str, kind: str) -> Object:
    """What the API server says about the kinds of a group."""
    found = {"name": resource, "namespaced": True, "kind": kind, "verbs": ["get"]}
    return {"kind": "APIResourceList", "groupVersion": group, "resources": [found]}


async def upgraded(server: FakeApiServer, folder: Path, values: Object, *more: str) -> list[Object]:
    """The objects of `helm upgrade`. Raises Refused."""
    options = [
        *("--is-upgrade", "--dry-run=server", "--kube-token", TOKEN),
        *("--kube-apiserver", f"https://127.0.0.1:{server.port}"),
        *("--kube-ca-file", str(folder / "ca.crt")),
    ]
    return await asyncio.to_thread(render, values, *options, *more)
