"""Finds everything of weave-net that is left on nodes and in the cluster after an uninstall."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.k8s.agents import tainted_nodes
from tests.k8s.cluster import Cluster, ClusterError, KubeNode, wait
from tests.k8s.ordinary_hosts import LEFTOVER

KINDS = (
    "daemonsets,jobs,pods,serviceaccounts,roles,rolebindings,configmaps,secrets,"
    "clusterroles,clusterrolebindings,cronjobs,validatingadmissionpolicies,"
    "validatingadmissionpolicybindings"
)
# The Job of an uninstall without Helm stays for an hour, with its log.
KEPT = ("job.batch/weave-net-uninstall", "pod/weave-net-uninstall-")
# Those that tests create.
SECRETS = ("nodes", "page", "state")
# The parts that a pod network leaves on a node. All must be empty after an uninstall.
LOOKS = {
    "conflist": ("sh", "-c", f"ls /etc/cni/net.d | grep -vx {LEFTOVER} || true"),
    "executables": ("sh", "-c", "ls /opt/cni/bin | grep weave || true"),
    "state": ("find", "/var/lib/weave", "-mindepth", "1"),
    "links": ("sh", "-c", "ip -o link | grep -E 'weave|vxlan|vethwe' || true"),
    "tables": ("sh", "-c", "nft list tables | grep weave || true"),
    "firewall": ("sh", "-c", "nft list ruleset 2>&1 | grep -i weave | grep -v CNI- || true"),
    "rules": ("sh", "-c", "ip rule list pref 6784; ip -6 rule list pref 6784"),
    "routes": ("sh", "-c", "ip route show table all proto 84; ip -6 route show table all proto 84"),
    "sysctls": ("sh", "-c", "grep -x 3 /proc/sys/net/ipv4/ipfrag_time || true"),
    "pod namespaces": ("sh", "-c", "ls /run/netns"),
}


def found(cluster: Cluster) -> list[str]:
    """One line for each object that is left."""
    left = [f"{n.name}: {what}: {text}" for n in cluster.nodes for what, text in _left_on(n)]
    left += [f"{name}: the taint" for name in tainted_nodes(cluster)]
    return left + _objects(cluster, KINDS)


def _objects(cluster: Cluster, kinds: str) -> list[str]:
    names = cluster.kubectl("get", kinds, "-n", "kube-system", "-o", "name").split()
    return [name for name in names if "weave" in name and not name.startswith(KEPT)]


def _left_on(node: KubeNode) -> list[tuple[str, str]]:
    shown = [(what, node.exec(*command).strip()) for what, command in LOOKS.items()]
    return [(what, text) for what, text in shown if text]


def clean_uninstall(cluster: Cluster, command: Callable[[], object]) -> float:
    """Runs an uninstall and returns the seconds. Raises ClusterError with the
    objects that are left."""
    start = time.monotonic()
    command()
    seconds = time.monotonic() - start
    # Kubernetes deletes the pods of a deleted Deployment a little later.
    wait("all pods of weave-net are gone", lambda: not _objects(cluster, "pods"))
    if left := found(cluster):
        raise ClusterError(f"left: {left}")
    return seconds


def clean_helm_uninstall(cluster: Cluster) -> float:
    """The same with Helm."""
    return clean_uninstall(cluster, lambda: cluster.helm("uninstall", "weave-net", "--wait"))


@contextmanager
def cleaning_up(cluster: Cluster) -> Iterator[None]:
    """A failed test leaves its objects, and the next one would fail because of them."""
    try:
        yield
    finally:
        cluster.kubectl("delete", "deployments", "--all")
        cluster.helm("uninstall", "weave-net", "--wait", "--ignore-not-found")
        cluster.kubectl("delete", "secret", "-n", "kube-system", "--ignore-not-found", *SECRETS)
