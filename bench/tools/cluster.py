"""The objects of a cluster with the chart's agents and one application, in a real API server."""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Iterator
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import yaml

from bench.peers.api import Session
from bench.scale import cluster
from bench.scale.cluster import Object

WORKLOADS = 40
_MANIFEST = Path(__file__).parents[2] / "charts" / "weave-net.yaml"
_SYSTEM, _SHOP = "/api/v1/namespaces/kube-system", "/api/v1/namespaces/shop"
_READY = [{"type": "Ready", "status": "True"}]


def name_of(number: int) -> str:
    """All names have one length, so that one can replace another in a recorded answer."""
    return f"node-{number:04}"


@contextlib.contextmanager
def session(server: Any) -> Iterator[Session]:
    """Connects to a LoneApiServer."""
    context = ssl.create_default_context(cafile=server.folder / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    connection = HTTPSConnection(server.url.removeprefix("https://"), context=context, timeout=60)
    with contextlib.closing(connection):
        yield Session(connection, server.token)


def install(api: Session) -> Object:
    """Creates the DaemonSet and the namespace `shop`. Returns the template of an agent."""
    documents = filter(None, yaml.safe_load_all(_MANIFEST.read_text()))
    agents = next(
        e for e in documents if (e["kind"], e["metadata"]["name"]) == ("DaemonSet", "weave-net")
    )
    _post(api, "/apis/apps/v1/namespaces/kube-system/daemonsets", agents)
    _post(api, "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    _post(api, f"{_SHOP}/serviceaccounts", {"metadata": {"name": "default"}})
    _post(api, f"{_SYSTEM}/serviceaccounts", {"metadata": {"name": "weave-net"}})
    template: Object = agents["spec"]["template"]
    return template


def add_node(api: Session, template: Object, number: int) -> None:
    """Adds a Node with its agent, and one replica of a workload."""
    node, host = name_of(number), f"192.168.{number // 250}.{number % 250 + 1}"
    _post(api, "/api/v1/nodes", cluster.node(node, host))
    spec = template["spec"] | {"nodeName": node}
    states = [
        {"name": each["name"], "ready": True, "state": {"running": {}}, "image": each["image"]}
        for each in spec["containers"]
    ]
    agent = {"metadata": template["metadata"] | {"name": f"weave-net-{node}"}, "spec": spec}
    _run(api, _SYSTEM, agent, host, containerStatuses=states, hostIP=host)
    _add_replica(api, number)


def _add_replica(api: Session, number: int) -> None:
    app = f"app-{number % WORKLOADS}"
    spec = {"nodeName": name_of(number), "containers": [{"name": "main", "image": "none"}]}
    metadata = {"name": f"{app}-{number}", "labels": {"app": app}}
    _run(api, _SHOP, {"metadata": metadata, "spec": spec}, f"10.40.{number // 250}.{number % 250}")


def _run(api: Session, namespace: str, pod: Object, address: str, **more: object) -> None:
    _post(api, f"{namespace}/pods", pod)
    status = {"phase": "Running", "conditions": _READY, "podIP": address, **more}
    api.send("PATCH", f"{namespace}/pods/{pod['metadata']['name']}/status", {"status": status})
    api.answer()


def _post(api: Session, path: str, item: Object) -> None:
    api.send("POST", path, item)
    api.answer()
