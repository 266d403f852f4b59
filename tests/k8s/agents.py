"""The agents of a cluster: their readiness, the command `weave`, and the
ring that they agree on."""

from __future__ import annotations

import ipaddress
import json
from itertools import pairwise
from typing import Any

from tests.k8s.cluster import ROOT, Cluster, KubeNode, wait
from tests.k8s.workload import Object

CHART = "charts/weave-net"
_NAMESPACE = ("-n", "kube-system")


def ready_nodes(cluster: Cluster) -> set[str]:
    """Names of the Nodes that are Ready."""
    return {
        node["metadata"]["name"]
        for node in cluster.get("nodes")["items"]
        for condition in node["status"].get("conditions", [])
        if condition["type"] == "Ready" and condition["status"] == "True"
    }


def ready_since(cluster):
    """When each Node became Ready."""
    return {
        node["metadata"]["name"]: (condition["status"], condition["lastTransitionTime"])
        for node in cluster.get("nodes")["items"]
        for condition in node["status"]["conditions"]
        if condition["type"] == "Ready"
    }


def tainted_nodes(cluster):
    """Names of the Nodes that weave-net keeps new pods away from."""
    taint = {"key": "weave-net.io/not-ready", "effect": "NoSchedule"}
    nodes = cluster.get("nodes")["items"]
    return {node["metadata"]["name"] for node in nodes if taint in node["spec"].get("taints", [])}


def agents(cluster: Cluster) -> list[Object]:
    """The pods of the DaemonSet."""
    pods: list[Object] = cluster.get("pods", *_NAMESPACE, "-l", "name=weave-net")["items"]
    return pods


def all_ready(cluster: Cluster) -> bool:
    """Whether each node that needs an agent has a ready one of the newest revision."""
    found = cluster.get("daemonset", *_NAMESPACE, "weave-net")
    status, wanted = found["status"], found["status"]["desiredNumberScheduled"]
    is_seen = status.get("observedGeneration") == found["metadata"]["generation"]
    numbers = (status.get("numberReady", 0), status.get("updatedNumberScheduled", 0))
    return is_seen and wanted > 0 and numbers == (wanted, wanted)


def network_reason(cluster: Cluster, node: KubeNode) -> str:
    """Why the Node's condition NetworkUnavailable is False. Empty until an agent has written it."""
    return "".join(
        condition["reason"]
        for condition in cluster.get("node", node.name)["status"]["conditions"]
        if (condition["type"], condition["status"]) == ("NetworkUnavailable", "False")
    )


def wait_ready(cluster: Cluster, nodes: int = 3, timeout_s: float = 120) -> float:
    """Waits until all Nodes and agents are ready. Returns the seconds."""
    return wait(
        f"{nodes} nodes and their agents are ready",
        lambda: all_ready(cluster) and len(ready_nodes(cluster) - tainted_nodes(cluster)) == nodes,
        timeout_s,
    )


def install(cluster: Cluster, values: Object) -> None:
    """Installs the chart with these values, and waits until all nodes are ready."""
    # JSON is YAML, too.
    cluster.helm("install", "weave-net", str(ROOT / CHART), "-f", "-", stdin=json.dumps(values))
    wait_ready(cluster)


def kill_processes(cluster: Cluster, module: str) -> int:
    """Kills a service of the agents on all nodes. Returns the number of processes."""
    # The process ids are those of the node's namespace, so no other process is found.
    command = ["pkill", "-9", "--count", "-f", f"^python3 -(m|c from) {module}( |$|.__main__)"]
    return sum(int(node.exec(*command, check=False)) for node in cluster.nodes)


def weave(cluster: Cluster, node: KubeNode, *arguments: str) -> str:
    """Runs the `weave` command in the agent of a node."""
    name = _agent_name(cluster, node)
    return cluster.kubectl("exec", *_NAMESPACE, name, "--", "weave", *arguments)


def log(cluster: Cluster, node: KubeNode, service: str) -> str:
    """The log of one service in the agent of a node."""
    return cluster.kubectl("logs", *_NAMESPACE, _agent_name(cluster, node), "-c", service)


def _agent_name(cluster: Cluster, node: KubeNode) -> str:
    on_node = (agent for agent in agents(cluster) if agent["spec"].get("nodeName") == node.name)
    return str(next(on_node)["metadata"]["name"])


def report(cluster: Cluster, node: KubeNode) -> dict[str, Any]:
    """`weave report` of a node."""
    found: dict[str, Any] = json.loads(weave(cluster, node, "report"))
    return found


def owners(cluster: Cluster, node: KubeNode) -> dict[str, int]:
    """The number of addresses for each peer in the ring of a node. Raises AssertionError.

    Each address of the range has exactly one owner: the blocks have no overlap and no gap.
    """
    ipam = report(cluster, node)["IPAM"]
    whole = ipaddress.ip_network(ipam["Range"])
    blocks = sorted(
        (int(ipaddress.ip_address(entry["Token"])), int(entry["Size"]), entry["Peer"])
        for entry in ipam["Entries"]
    )
    assert blocks[0][0] == int(whole.network_address), blocks
    assert all(start + size == after for (start, size, _), (after, *_) in pairwise(blocks)), blocks
    assert blocks[-1][0] + blocks[-1][1] == int(whole.network_address) + whole.num_addresses
    shares: dict[str, int] = {}
    for _, size, peer in blocks:
        shares[peer] = shares.get(peer, 0) + size
    return shares


def peer_name(cluster: Cluster, node: KubeNode) -> str:
    """The permanent name of a node's peer."""
    return str(report(cluster, node)["Router"]["Name"])
