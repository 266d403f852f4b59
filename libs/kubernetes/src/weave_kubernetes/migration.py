"""How the objects of a cluster show a migration from another pod network. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address

from weave_kubernetes.answers import Object

# With the value `true` on a Node, its new pods get this network.
LABEL = "weave-net.io/switched"
# On a Node, from its agent: `beside`, `waiting: REASON`, `switched` or `finishing: REASON`.
ANNOTATION = "weave-net.io/migration"


def old_pods(pods: Iterable[Object], ranges: Sequence[IPv4Network | IPv6Network]) -> list[Object]:
    """The pods that use an address of the old ranges. One that has ended uses none."""
    return [
        pod
        for pod in pods
        if any(ip_address(address) in old for address in _addresses(pod) for old in ranges)
    ]


def _addresses(pod: Object) -> list[str]:
    status = pod.get("status") or {}
    if pod.get("spec", {}).get("hostNetwork") or status.get("phase") in ("Succeeded", "Failed"):
        return []
    found = [status.get("podIP"), *(each.get("ip") for each in status.get("podIPs") or [])]
    return [address for address in found if address]
