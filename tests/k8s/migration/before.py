"""The cluster before the move: kube-proxy, and a stand-in for the old network, as DaemonSets.

The tests pull no images, so these containers run programs of their node with chroot.
"""

import json
import shutil

from tests.k8s.binaries import find
from tests.k8s.cluster import ROOT
from tests.k8s.host_files import with_libraries
from tests.k8s.ordinary_hosts import PLUGINS, is_bare
from tests.migration import calico_stand_in, stand_in
from weave_lab import oci

RANGES = stand_in.RANGES | calico_stand_in.RANGES
NAMES = {
    "weave": "weave-net",
    "flannel": "kube-flannel-ds",
    "calico": "calico-node",
    "canal": "canal",
}
PASSWORD = "password-of-the-old-network"
_IMAGES = {"weave": "weave-kube", "flannel": "flannel", "calico": "node", "proxy": "kube-proxy"}
_RBAC = "rbac.authorization.k8s.io"


def write_images(folder):
    for name in _IMAGES.values():
        oci.write_archive(folder / f"{name}.tar", f"localhost/{name}:1", with_libraries("chroot"))
    return list(folder.glob("*.tar"))


def furnish(cluster, iptables):
    for node in cluster.nodes:
        if is_bare(node):
            shutil.copytree(PLUGINS, node.folder / "cni-bin", dirs_exist_ok=True)
        if iptables != "iptables":
            # Rules in another place cannot undo a DROP of iptables-nft.
            node.exec("iptables", "-P", "FORWARD", "ACCEPT")


def proxy_manifest(cluster, mode, cidr):
    settings = f"""\
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {{kubeconfig: {cluster.kubeconfig_of_nodes}}}
mode: {mode}
clusterCIDR: {cidr}
oomScoreAdj: 1000
conntrack: {{maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}}
"""
    command = f"{find('kube-proxy')} --config=/run/settings/config.conf --hostname-override=$NODE"
    probe = {"httpGet": {"port": 10256, "path": "/healthz"}, "periodSeconds": 1}
    return listed(
        system_object("v1", "ConfigMap", "kube-proxy", data={"config.conf": settings}),
        daemonset("kube-proxy", "proxy", command, readinessProbe=probe),
    )


def old_manifest(cluster, kind, iptables, *, has_password):
    """It has the kinds of objects that Weave Net's manifest has."""
    name, peers = NAMES[kind], ",".join(node.address for node in cluster.nodes)
    command = (
        f"/usr/bin/python3 {ROOT}/tests/migration/stand_in.py {kind} --iptables {iptables} "
        f"--peers {peers} --index ${{NODE#node}} --cni-dir /var/lib/cni"
    )
    settings = {"Network": RANGES[kind], "Backend": {"Type": "vxlan"}}
    data = {"net-conf.json": json.dumps(settings)} if kind == "flannel" else {}
    # As kubespray has it: the Secret is always there, and may be empty.
    reference = {"secretKeyRef": {"name": name, "key": "password"}}
    env = [{"name": "WEAVE_PASSWORD", "valueFrom": reference}]
    if kind == "flannel":
        env = [{"name": "FLANNELD_IP_MASQ", "value": "true"}]
    roles = [
        system_object(f"{_RBAC}/v1", role + suffix, name, **fields)
        for role in ("Role", "ClusterRole")
        for suffix, fields in (
            ("", {}),
            ("Binding", {"roleRef": {"apiGroup": _RBAC, "kind": role, "name": name}}),
        )
    ]
    return listed(
        system_object("v1", "ServiceAccount", name),
        system_object("v1", "ConfigMap", name, data=data),
        system_object(
            "v1", "Secret", name, stringData={"password": PASSWORD if has_password else ""}
        ),
        *roles,
        daemonset(name, kind, command, env),
    )


def daemonset(name, image, command, env=(), **fields):
    container = {
        "name": _IMAGES[image],
        "image": f"localhost/{_IMAGES[image]}:1",
        "command": [shutil.which("chroot"), "/host", "sh", "-c", f"exec {command}"],
        "env": [
            {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
            {"name": "PATH", "value": "/usr/sbin:/usr/bin"},
            *env,
        ],
        "securityContext": {"capabilities": {"add": ["NET_ADMIN", "SYS_ADMIN"]}},
        "volumeMounts": [
            {"name": "host", "mountPath": "/host", "mountPropagation": "HostToContainer"},
            {"name": "settings", "mountPath": "/host/run/settings"},
        ],
        **fields,
    }
    pod = {
        "hostNetwork": True,
        "hostPID": True,
        "tolerations": [{"operator": "Exists"}],
        "terminationGracePeriodSeconds": 2,
        "containers": [container],
        "volumes": [
            {"name": "host", "hostPath": {"path": "/"}},
            {"name": "settings", "configMap": {"name": name}},
        ],
    }
    labels = {"name": name}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return system_object("apps/v1", "DaemonSet", name, spec=spec)


def system_object(version, kind, name, **fields):
    metadata = {"name": name, "namespace": "kube-system", "labels": {"name": name}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def listed(*items):
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
