"""What an uninstall reads and writes. The chart's Job and the plugin use it. No I/O.

A DaemonSet cleans the nodes in init containers, so a node is clean when these have succeeded. Its
pod asks for the host port of the agent, so it never starts beside one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from weave_kubernetes.answers import Object
from weave_kubernetes.migration import LABEL
from weave_kubernetes.survey import condition, is_served
from weave_kubernetes.taints import is_not_ready

LEFT = "conflist, executables, devices, routes, nftables tables with network policies, and state"
_ANNOTATIONS = "weave-net.io/"
_MAX_REASON = 300


class Patch(NamedTuple):
    """A change of a Node. `kind` is `merge` or `strategic`."""

    body: Object
    kind: str = "merge"
    subresource: str = ""


def unclean(daemonset: Object, pods: Iterable[Object]) -> dict[str, str] | None:
    """The reason for each node that is not clean yet. None: not all nodes have got their pod."""
    status = daemonset.get("status") or {}
    own = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    is_current = status.get("observedGeneration", 0) >= daemonset["metadata"].get("generation", 1)
    if not is_current or len(own) < status["desiredNumberScheduled"]:
        return None
    return {node_of(pod): _why_not_ready(pod) for pod in own if not is_clean(pod)}


def patches(node: Object) -> Iterator[Patch]:
    """Removes our taint, label and annotations, and the word that weave-net is up."""
    metadata = node["metadata"]
    names = [each for each in metadata.get("annotations") or () if each.startswith(_ANNOTATIONS)]
    taints = (node.get("spec") or {}).get("taints") or ()
    changes: Object = {"metadata": {}}
    # With the label, the next install would switch the node at once.
    if names or LABEL in (metadata.get("labels") or ()):
        changes["metadata"] = {"labels": {LABEL: None}, "annotations": dict.fromkeys(names)}
    if any(map(is_not_ready, taints)):
        # With the version the server refuses the patch if the taints have changed since.
        changes["metadata"]["resourceVersion"] = metadata["resourceVersion"]
        changes["spec"] = {"taints": [each for each in taints if not is_not_ready(each)]}
    if changes["metadata"]:
        yield Patch(changes)
    if is_served(node):
        removed = {"type": "NetworkUnavailable", "reason": "WeaveIsRemoved"}
        yield Patch({"status": {"conditions": [removed]}}, "strategic", "status")


def is_clean(pod: Object) -> bool:
    """Returns whether this pod has cleaned its node."""
    states = (pod.get("status") or {}).get("initContainerStatuses") or ()
    ends = [each["state"].get("terminated", {}).get("exitCode") for each in states]
    return set(ends) == {0}


def node_of(pod: Object) -> str:
    """Returns the node of a DaemonSet's pod, which is in an affinity until it is scheduled."""
    if name := pod["spec"].get("nodeName"):
        return str(name)
    wanted = pod["spec"]["affinity"]["nodeAffinity"]
    terms = wanted["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
    return str(terms[0]["matchFields"][0]["values"][0])


def _why_not_ready(pod: Object) -> str:
    if not pod["spec"].get("nodeName"):
        why = condition(pod, "PodScheduled").get("message", "")
        if "free ports" in why:
            return "its agent has not ended, as on a node that is down"
        return f"its pod is not scheduled: {why}"
    for each in (pod.get("status") or {}).get("initContainerStatuses") or ():
        for state in (each.get("lastState", {}).get("terminated"), *each["state"].values()):
            if state and (text := state.get("message") or state.get("reason")) != "Completed":
                return " ".join(str(text or "it still runs").split())[-_MAX_REASON:]
    return "its kubelet does not answer"
