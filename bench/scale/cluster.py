"""The objects of the cluster, in a real API server."""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any
from urllib.request import ProxyHandler, build_opener

from bench import pod_objects
from bench.scale.members import GENESIS, Member
from weave_gossip.kubernetes.configmap import encode_key
from weave_ipam.codec.coordination import encode_genesis
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.survey import WORKS
from weave_lab.spec import DEFAULT_RANGE
from weave_npc.cluster import objects
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents

Object = dict[str, Any]
HTTP = build_opener(ProxyHandler({}))
PODS_PER_NODE = 30
_REPLICAS = 30
# etcd's limit for one transaction.
_BATCH = 128
_FOLDERS = {"Node": "minions", "Pod": "pods/default", "ConfigMap": "configmaps/kube-system"}
_TEMPLATE = pod_objects.pod("app-0", "", "", 1)


def uid(name: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_DNS, name))


def node(name: str, address: str) -> Object:
    conditions = [
        {"type": "Ready", "status": "True"},
        {"type": "NetworkUnavailable", "status": "False", "reason": WORKS},
    ]
    status = {"addresses": [{"type": "InternalIP", "address": address}], "conditions": conditions}
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}
    return _object("Node", name, labels=labels) | {"status": status}


def pod(name: str, node_name: str, address: str, labels: dict[str, str]) -> Object:
    """It has about 1 kB. An API server with 150,000 of the usual 10 kB needs a large machine."""
    container = {key: _TEMPLATE["spec"]["containers"][0][key] for key in ("name", "image", "ports")}
    labels = _TEMPLATE["metadata"]["labels"] | labels
    return _object("Pod", name, namespace="default", labels=labels) | {
        "spec": {"nodeName": node_name, "containers": [container]},
        "status": {
            "phase": "Running",
            "podIP": address,
            "podIPs": [{"ip": address}] * bool(address),
        },
    }


def remote_pod(member: Member, index: int, role: str = "other") -> Object:
    app = f"app-{member.number // _REPLICAS}-{index}"
    labels = {"app.kubernetes.io/name": app, "role": role}
    return pod(f"{app}-7c9f6d5b8-{member.number}", member.node, member.pod_address(index), labels)


def published_pods(member: Member, clients: int = 0, version: int = 1) -> bytes:
    """The document of its npc. The first pods have the role `client`."""
    items = [
        remote_pod(member, n, "client" if n < clients else "other") for n in range(PODS_PER_NODE)
    ]
    text = json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode()
    pods = [each.pod for each in objects.pods().page(text).items]
    return pod_documents.write(Head(member.node, version), pods)[0]


def of_members(members: Iterable[Member]) -> Iterator[Object]:
    for member in members:
        made = node(member.node, str(member.address))
        made["metadata"]["annotations"] = {PUBLISHER: str(member.name)}
        yield made
        yield from (remote_pod(member, index) for index in range(PODS_PER_NODE))


def coordination() -> Object:
    entries = {"ranges": DEFAULT_RANGE.encode(), "ipam/genesis/4": encode_genesis(GENESIS)}
    data = {encode_key(key): f"1:{_base64(value)}" for key, value in entries.items()}
    return _object("ConfigMap", "weave-net", namespace="kube-system") | {"data": data}


def policy(name: str, sources: dict[str, str]) -> Object:
    """Pods with these labels may reach the pods of the real node."""
    return {
        "metadata": {"name": name},
        "spec": {
            "podSelector": {"matchLabels": {"role": "server"}},
            "ingress": [{"from": [{"podSelector": {"matchLabels": sources}}]}],
        },
    }


def store(etcd: str, items: Iterable[Object]) -> int:
    """Writes to etcd, which the API server watches. That spares it two requests for each pod.

    Returns the resource version of the last object.
    """
    puts, version = map(_put, items), 0
    while batch := list(islice(puts, _BATCH)):
        with HTTP.open(f"{etcd}/v3/kv/txn", json.dumps({"success": batch}).encode(), 120) as answer:
            version = int(json.load(answer)["header"]["revision"])
    return version


def _put(item: Object) -> Object:
    key = f"/registry/{_FOLDERS[item['kind']]}/{item['metadata']['name']}".encode()
    return {"request_put": {"key": _base64(key), "value": _base64(json.dumps(item).encode())}}


def _object(kind: str, name: str, **more: object) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "uid": uid(name), **more}}


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
