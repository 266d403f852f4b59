"""CoreDNS as a pod behind the Service `kube-dns`, with the rights that kubeadm gives it."""

import contextlib
import ipaddress
import json

from tests.k8s.cluster import SERVICES
from tests.k8s.workload import IMAGE
from tests.outside import coredns

ADDRESS = str(ipaddress.ip_network(SERVICES)[10])
_LABELS = {"k8s-app": "kube-dns"}


def settings_of_pod(namespace):
    """The fields of a pod that give it what a kubelet with `clusterDNS` gives to all."""
    searches = [f"{namespace}.svc.cluster.local", "svc.cluster.local", "cluster.local"]
    options = [{"name": "ndots", "value": "5"}]
    config = {"nameservers": [ADDRESS], "searches": searches, "options": options}
    return {"dnsPolicy": "None", "dnsConfig": config}


@contextlib.contextmanager
def running(cluster, node, plugins, records):
    """`plugins` and `records` answer for the names outside of the cluster."""
    corefile = f""".:53 {{
        kubernetes cluster.local {{
            pods insecure
        }}
        ready
        file /etc/coredns/zone
        {plugins}
    }}"""
    objects = json.dumps(
        {
            "apiVersion": "v1",
            "kind": "List",
            "items": [
                *_account(),
                _object("ConfigMap", data={"Corefile": corefile, "zone": coredns.zone(records)}),
                _object("Pod", spec=_pod(node)),
                _object(
                    "Service",
                    spec={
                        "selector": _LABELS,
                        "clusterIP": ADDRESS,
                        "ports": [
                            {"name": each.lower(), "port": 53, "protocol": each}
                            for each in ("UDP", "TCP")
                        ],
                    },
                ),
            ],
        }
    )
    cluster.kubectl("apply", "-f", "-", stdin=objects)
    try:
        ready = "--for=condition=Ready", "--timeout=100s"
        cluster.kubectl("wait", "-n", "kube-system", *ready, "pod/kube-dns")
        yield
    finally:
        cluster.kubectl("delete", "-f", "-", stdin=objects)


def _object(kind, api="v1", **fields):
    metadata = {"namespace": "kube-system", "name": "kube-dns", "labels": _LABELS}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}


def _account():
    group = "rbac.authorization.k8s.io"
    kinds = {
        "": ["endpoints", "services", "pods", "namespaces"],
        "discovery.k8s.io": ["endpointslices"],
    }
    rules = [
        {"apiGroups": [api], "resources": resources, "verbs": ["list", "watch"]}
        for api, resources in kinds.items()
    ]
    role = {"apiGroup": group, "kind": "ClusterRole", "name": "kube-dns"}
    account = {"kind": "ServiceAccount", "namespace": "kube-system", "name": "kube-dns"}
    return [
        _object("ServiceAccount"),
        _object("ClusterRole", f"{group}/v1", rules=rules),
        _object("ClusterRoleBinding", f"{group}/v1", roleRef=role, subjects=[account]),
    ]


def _pod(node):
    container = {
        "name": "coredns",
        "image": IMAGE,
        "command": ["/coredns", "-conf", "/etc/coredns/Corefile"],
        "readinessProbe": {
            "httpGet": {"path": "/ready", "port": 8181},
            "periodSeconds": 2,
            "timeoutSeconds": 10,
        },
        "volumeMounts": [
            {"name": "program", "mountPath": "/coredns"},
            {"name": "settings", "mountPath": "/etc/coredns"},
        ],
    }
    return {
        "nodeName": node.name,
        "serviceAccountName": "kube-dns",
        "securityContext": {
            "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]
        },
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [
            {"name": "program", "hostPath": {"path": str(coredns.program())}},
            {"name": "settings", "configMap": {"name": "kube-dns"}},
        ],
    }
