"""How the objects of a cluster show a migration from another pod network. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address

from weave_kubernetes.answers import Object

# With the value `true` on a Node, its new pods get this network.
LABEL = "weave-net.io/switched"
# On a Node, from its agent: `beside`, `waiting: REASON`, `switched` or `finishing: REASON`.
ANNOTATION = "weave-net.io/migration"
# On a Node, from its agent, in a move from k3s: which of these parts it still has, with a comma.
# The first runs. The second runs, or has left its rules.
K3S_ANNOTATION = "weave-net.io/k3s"
K3S_FLANNEL, K3S_POLICIES = "flannel", "policies"

# By the last part of the repository. Mirrors add a prefix, and old images the architecture.
# The chart has the same patterns in _migration.tpl.
_IMAGES = {
    "Weave Net": re.compile(r"(^|[/-])weave-kube(-(amd64|arm64|arm))?([:@][^/]*)?$"),
    "flannel": re.compile(r"(^|[/-])flannel(-(amd64|arm64|arm))?([:@][^/]*)?$"),
}


def old_pods(pods: Iterable[Object], ranges: Sequence[IPv4Network | IPv6Network]) -> list[Object]:
    """The pods that use an address of the old ranges. One that has ended uses none."""
    return [
        pod
        for pod in pods
        if any(ip_address(address) in old for address in _addresses(pod) for old in ranges)
    ]


def old_network(daemonset: Object) -> str | None:
    """`Weave Net` or `flannel` if the DaemonSet runs that network."""
    pod = daemonset.get("spec", {}).get("template", {}).get("spec", {})
    images = [container.get("image", "") for container in pod.get("containers", [])]
    return next((name for name, image in _IMAGES.items() if any(map(image.search, images))), None)


def k3s_parts(node: Object) -> frozenset[str]:
    """The words of K3S_ANNOTATION."""
    text = (node["metadata"].get("annotations") or {}).get(K3S_ANNOTATION) or ""
    return frozenset(filter(None, text.split(",")))


def _addresses(pod: Object) -> list[str]:
    status = pod.get("status") or {}
    if pod.get("spec", {}).get("hostNetwork") or status.get("phase") in ("Succeeded", "Failed"):
        return []
    found = [status.get("podIP"), *(each.get("ip") for each in status.get("podIPs") or [])]
    return [address for address in found if address]
