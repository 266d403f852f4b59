"""What the Nodes say about their software. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from weave_cli.migration.objects import is_ready
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import names

# Chart.yaml has the same. npc selects pods by spec.hostNetwork, which 1.27 and older refuse.
OLDEST_KUBERNETES = (1, 29)
_ADMISSION_POLICY = (1, 30)
_OLDEST_LINUX = (5, 9)
_SOME = 10


def obstacles(nodes: Sequence[Object]) -> Iterator[str]:
    """Why weave-net cannot start on some nodes."""
    linux = [each for each in nodes if _info(each, "operatingSystem") != "windows"]
    if aged := [each for each in linux if _is_before(each, "kubeletVersion", OLDEST_KUBERNETES)]:
        yield (
            f"weave-net needs Kubernetes 1.29 or later, unlike {names(aged, _SOME)}. "
            "Upgrade to 1.29 first, and no further, because RKE refuses Weave Net from 1.30. "
            "kOps refuses it from 1.23: there, create a new cluster with weave-net, "
            "and move the workloads."
        )
    if aged := [each for each in linux if _is_before(each, "kernelVersion", _OLDEST_LINUX)]:
        yield f"weave-net needs Linux 5.9 or later. Upgrade the kernel of {names(aged, _SOME)}."
    if down := [each for each in nodes if not is_ready(each)]:
        yield f"No node switches until all are Ready. Repair or delete {names(down, _SOME)}."


def limits(nodes: Sequence[Object], *, has_multicast: bool) -> Iterator[str]:
    """What weave-net cannot do there. `has_multicast`: the old network carries it."""
    if any(_is_before(each, "kubeletVersion", _ADMISSION_POLICY) for each in nodes):
        yield (
            "Before Kubernetes 1.30, nothing limits the account of an agent to its own Node: "
            "root on one node can taint, label and cordon all Nodes. "
            "Run helm upgrade again once the cluster has 1.30."
        )
    talos = [each for each in nodes if _info(each, "osImage").startswith("Talos")]
    if talos and has_multicast:
        yield (
            "The kernel of Talos lacks nft_dup_ipv4 and nft_dup_ipv6, "
            f"so new pods cannot do multicast on {names(talos, _SOME)}. Weave Net carries it today."
        )


def _is_before(node: Object, field: str, version: tuple[int, int]) -> bool:
    found = re.search(r"(\d+)\.(\d+)", _info(node, field))
    return found is not None and (int(found[1]), int(found[2])) < version


def _info(node: Object, field: str) -> str:
    return str(node.get("status", {}).get("nodeInfo", {}).get(field, ""))
