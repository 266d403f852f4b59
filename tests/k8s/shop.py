"""An application of ten workloads in two namespaces, and a pod that floods another one."""

import json
from pathlib import Path

from tests.k8s import cluster_dns
from tests.k8s.cluster import KubeNode
from tests.k8s.workload import IMAGE

PROGRAM = "python3", "-c", Path(__file__).with_name("shop_program.py").read_text()
NAMESPACES = "shop", "data"
OUTSIDE, API = "pay.example.org:8080", "kubernetes.default:443"
KUBELETS = [f"{KubeNode(number).address}:10250" for number in (1, 2)]
NODE_PORT, PROBED, UNUSED = 30080, 8081, 9999
# The port of each workload's pods. Its Service has 80.
PORTS = {
    **{f"shop/{name}": 8080 for name in ("ingress", "web", "cart", "catalog", "checkout")},
    "shop/mail": 2525,
    "shop/operator": 9443,
    "data/db": 5432,
    "data/cache": 6379,
}
CALLS = {
    "shop/ingress": ["shop/web"],
    "shop/web": ["shop/cart", "shop/catalog", "shop/checkout"],
    "shop/cart": ["data/cache", "data/db"],
    "shop/catalog": ["data/db"],
    "shop/checkout": ["shop/cart", "shop/mail", OUTSIDE],
    "shop/operator": [API, *KUBELETS],
    "shop/migrate": ["data/db"],
    "shop/report": ["data/db"],
    "data/db": ["data/db"],
}


def place(target):
    """Where a client finds a workload."""
    return f"{'.'.join(reversed(target.split('/')))}:80" if "/" in target else target


def objects():
    found = [_object("v1", "Namespace", f"/{name}") for name in (*NAMESPACES, "load")]
    for workload, port in (PORTS | {"load/sink": 8080}).items():
        found += _server(workload, port), _service(workload)
    # As `kubectl create cronjob` makes it, its pods have no label of their own.
    job = {"template": {"spec": _pod("shop/report", "job") | {"restartPolicy": "Never"}}}
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": job}}
    found.append(_object("batch/v1", "CronJob", "shop/report", spec=spec))
    found.append(_object("v1", "Pod", "load/flood", spec=_pod("load/flood", "serve", "--")))
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": found})


def migration(number):
    """A Job as Helm names it after the revision of a release."""
    pod = _pod("shop/migrate", "job") | {"restartPolicy": "Never"}
    spec = {
        "backoffLimit": 0,
        "template": {"metadata": {"labels": {"app": "migrate"}}, "spec": pod},
    }
    return json.dumps(_object("batch/v1", "Job", f"shop/migrate-{number}", spec=spec))


def release(version):
    """All servers with a new version in their labels."""
    servers = [_server(workload, port, version) for workload, port in PORTS.items()]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": servers})


def search():
    """A workload that the first record does not have."""
    items = _server("shop/search", 8080), _service("shop/search")
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def _object(api, kind, workload, **fields):
    namespace, name = workload.split("/")
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}


def _pod(workload, *words, **container):
    command = [*PROGRAM, *map(str, words), *map(place, CALLS.get(workload, ()))]
    containers = [{"name": "main", "image": IMAGE, "command": command, **container}]
    spec = {"terminationGracePeriodSeconds": 1, "containers": containers}
    return spec | cluster_dns.settings_of_pod(workload.partition("/")[0])


def _server(workload, port, version="1.0"):
    name = workload.partition("/")[2]
    probe = {"tcpSocket": {"port": PROBED}, "periodSeconds": 2, "timeoutSeconds": 5}
    ports = [{"name": "main", "containerPort": port}]
    pod = _pod(workload, "serve", port, PROBED, UNUSED, "--", readinessProbe=probe, ports=ports)
    if name == "cache":
        # This call happens only when a pod starts.
        pod["initContainers"] = [
            {"name": "init", "image": IMAGE, "command": [*PROGRAM, "job", API]}
        ]
    labels = {"app": name, "app.kubernetes.io/version": version, "team": "sales"}
    spec = {
        "replicas": 2 if name in ("web", "db") else 1,
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    if name == "db":
        spec |= {"serviceName": name, "podManagementPolicy": "Parallel"}
    return _object("apps/v1", "StatefulSet" if name == "db" else "Deployment", workload, spec=spec)


def _service(workload):
    name = workload.partition("/")[2]
    spec = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": "main"}]}
    if name == "ingress":
        spec["type"], spec["ports"][0]["nodePort"] = "NodePort", NODE_PORT
    return _object("v1", "Service", workload, spec=spec)
