"""A replacement for the Prometheus operator: the definitions of its objects, and the pods that a
PodMonitor selects."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.k8s.cluster import Cluster
from tests.k8s.definitions import wait_until_served

Object = dict[str, Any]


def _object(**properties: Object) -> Object:
    return {"type": "object", "properties": properties}


_TEXT = {"type": "string"}
_ENDPOINT = _object(
    port=_TEXT,
    path=_TEXT,
    interval={"type": "string", "pattern": "^([0-9]+(ms|s|m|h))+$"},
    relabelings={
        "type": "array",
        "items": _object(
            sourceLabels={"type": "array", "items": _TEXT}, targetLabel=_TEXT, replacement=_TEXT
        ),
    },
)
_MONITOR = _object(
    selector=_object(matchLabels={"type": "object", "additionalProperties": _TEXT}),
    podMetricsEndpoints={"type": "array", "items": _ENDPOINT},
) | {"required": ["selector", "podMetricsEndpoints"]}
_TEXTS = {"type": "object", "additionalProperties": _TEXT}
_ALERT = _object(alert=_TEXT, expr=_TEXT, labels=_TEXTS, annotations=_TEXTS, **{"for": _TEXT})
_GROUP = _object(name=_TEXT, rules={"type": "array", "items": _ALERT})
_RULE = _object(groups={"type": "array", "items": _GROUP}) | {"required": ["groups"]}


def _definition(kind: str, spec: Object) -> Object:
    """A definition with only the fields that the chart uses. The API server refuses others."""
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": _object(spec=spec)},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{names['plural']}.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com",
            "names": names,
            "scope": "Namespaced",
            "versions": [version],
        },
    }


_KINDS = [_definition("PodMonitor", _MONITOR), _definition("PrometheusRule", _RULE)]


@contextmanager
def operator_kinds(cluster: Cluster) -> Iterator[None]:
    """Defines PodMonitor and PrometheusRule in the cluster, as the operator does."""
    kinds = {kind["metadata"]["name"] for kind in _KINDS}
    listed = {"apiVersion": "v1", "kind": "List", "items": _KINDS}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(listed))
    wait_until_served(cluster, kinds)
    try:
        yield
    finally:
        cluster.kubectl("delete", "crd", *kinds)


def scraped(cluster: Cluster) -> dict[str, str]:
    """The metrics of each node, from all pods that the PodMonitor selects."""
    spec = cluster.get("podmonitor", "-n", "kube-system", "weave-net")["spec"]
    labels = ",".join(f"{key}={value}" for key, value in spec["selector"]["matchLabels"].items())
    (endpoint,) = spec["podMetricsEndpoints"]
    pages = {}
    for pod in cluster.get("pods", "-n", "kube-system", "-l", labels)["items"]:
        ports = [port for item in pod["spec"]["containers"] for port in item.get("ports", [])]
        (number,) = (item["containerPort"] for item in ports if item["name"] == endpoint["port"])
        url = f"http://{pod['status']['podIP']}:{number}{endpoint['path']}"
        # The request comes from another machine than that of the pod.
        elsewhere = next(n for n in cluster.nodes if n.name != pod["spec"]["nodeName"])
        pages[pod["spec"]["nodeName"]] = elsewhere.exec("/usr/bin/python3", "-c", FETCH, url)
    return pages


FETCH = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1], timeout=5).read().decode())"
