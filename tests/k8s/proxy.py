"""kube-proxy on each node, for tests that reach pods through Services."""

from __future__ import annotations

from functools import partial

from tests.k8s.binaries import find
from tests.k8s.cluster import PODS, Cluster, KubeNode, wait
from tests.k8s.monitoring import FETCH

MODES = ("nftables", "iptables")
_HEALTH = "http://127.0.0.1:10256/healthz"

# The settings of connection tracking belong to the machine.
_LEAVE_CONNECTION_TRACKING = (
    "--conntrack-max-per-core=0",
    "--conntrack-min=0",
    "--conntrack-tcp-timeout-established=0s",
    "--conntrack-tcp-timeout-close-wait=0s",
)


def start(cluster: Cluster, mode: str, nodes=()) -> None:
    """Starts kube-proxy on these nodes, or on all, and returns when they have their rules."""
    program = find("kube-proxy")
    for node in nodes or cluster.nodes:
        cluster.start_program(
            node,
            "kube-proxy",
            str(program),
            f"--kubeconfig={cluster.kubeconfig_of_nodes}",
            f"--proxy-mode={mode}",
            f"--cluster-cidr={PODS}",
            f"--hostname-override={node.name}",
            *_LEAVE_CONNECTION_TRACKING,
        )
    for node in cluster.nodes:
        wait(f"kube-proxy of {node.name} is ready", partial(_is_ready, node))


def stop(cluster: Cluster) -> None:
    """Ends kube-proxy on each node and removes its rules."""
    program = find("kube-proxy")
    for node in cluster.nodes:
        # The process ids are those of the node's namespace, so no other kube-proxy is found.
        node.exec("pkill", "-9", "-x", "kube-proxy")
        node.exec(str(program), "--cleanup", f"--kubeconfig={cluster.kubeconfig_of_nodes}")


def _is_ready(node: KubeNode) -> bool:
    return bool(node.exec("/usr/bin/python3", "-c", FETCH, _HEALTH, check=False))
