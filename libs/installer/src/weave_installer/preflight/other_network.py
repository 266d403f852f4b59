"""Recognises another pod network on a node, and says what to do about it. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from weave_kubernetes.answers import Object
from weave_kubernetes.foreign_search import REWRITE, Found
from weave_kubernetes.old_networks import k3s, weave_net
from weave_kubernetes.survey import condition, has_running_sandbox
from weave_model.problem import Problem, Severity
from weave_runtime.filesystem.conflists import Conflist, Conflists, Rank
from weave_runtime.lifecycle.preflight import OTHER_NETWORK

_WEAVE_NET = "Weave Net"
# By the first plugin of a conflist, or by the name of its network.
_NAMES = {
    "antrea": "Antrea",
    "aws-cni": "the VPC CNI of AWS",
    "calico": "Calico",
    "cilium-cni": "Cilium",
    "flannel": "flannel",
    "kindnet": "kindnet",
    "kube-ovn": "Kube-OVN",
    "weave-net": _WEAVE_NET,
}
# These write to the CNI folder, but connect no pods.
_ADD_ONS = re.compile(r"multus|whereabouts|istio|linkerd|kuma|consul|sriov")
_CONF_DIR = "/etc/cni/net.d"
_LIVE_MOVE = "Run `kubectl weave migration check` for a move without an outage"


@dataclass(frozen=True, slots=True)
class Sight:
    """What is known about a node."""

    node: Object
    conflists: Conflists
    # Those of this node.
    pods: Sequence[Object] = ()
    # Some Nodes of the control plane, if this Node belongs to k3s.
    servers: Sequence[Object] = ()
    # Some pods of any node with the label of Weave Net's DaemonSet.
    labelled: Sequence[Object] = ()
    # The host has interfaces with the names of Weave Net's pods.
    has_weave_net_links: bool = False
    # Our DaemonSet has the namespace and the name of Weave Net's.
    has_weave_net_name: bool = False


def needed_of(pod: Object) -> Object:
    """The parts of a pod that `find` reads. Whole pods of a node may not fit into memory."""
    metadata, spec = pod["metadata"], pod.get("spec") or {}
    keys = metadata.keys() & {"namespace", "ownerReferences", "deletionTimestamp"}
    return {
        "metadata": {key: metadata[key] for key in keys},
        "spec": {
            "hostNetwork": spec.get("hostNetwork"),
            "volumes": [each for each in spec.get("volumes") or () if "hostPath" in each],
            "containers": [{"image": each.get("image", "")} for each in spec.get("containers", ())],
        },
        "status": pod.get("status") or {},
    }


def find(sight: Sight) -> Problem | None:
    """The network that serves this node. None: weave-net may take the node over."""
    if any(each.is_server and each.has_flannel for each in k3s.starts(sight.servers)):
        return _problem(
            "the flannel inside k3s serves this node",
            f"{_LIVE_MOVE}. Or add `flannel-backend: none` and `disable-network-policy: true` to "
            "/etc/rancher/k3s/config.yaml on each server, and reboot each node, the servers first",
        )
    if found := _weave_net(sight):
        return found
    others = sight.conflists.others
    if first := next((each for each in others if _serves(each, sight)), None):
        return _problem(f"{_name(first)} serves this node with {first.file}", _steps(first, sight))
    if others or sight.conflists.has_ours or condition(sight.node, "Ready").get("status") != "True":
        return None
    # A kubelet is ready only while its runtime has a conflist.
    if k3s.start_of(sight.node):
        return _problem(
            "k3s on this node still uses its flannel",
            "Reboot this node, after the servers have got `flannel-backend: none`",
        )
    return _problem(
        "a network with its conflist outside of cni.confDir serves this node",
        "Remove that network, and set the chart values cni.confDir and cni.binDir to the folders "
        "of the container runtime: `containerd config dump` or `crio config` shows them",
    )


def with_policies(problem: Problem, foreign: Sequence[Found]) -> Problem:
    """Puts the policies that would stop working before the steps of the remedy."""
    first = []
    if named := "; ".join(str(each) for each in foreign if each.names):
        reason = "because weave-net does not enforce them"
        first.append(f"First rewrite these policies {REWRITE}, {reason}: {named}")
    if unknown := "; ".join(str(each) for each in foreign if not each.names):
        reason = "because weave-net does not enforce them and cannot list them"
        first.append(f"Look for policies of these kinds, {reason}: {unknown}")
    return replace(problem, remedy=". ".join([*first, problem.remedy]))


def _weave_net(sight: Sight) -> Problem | None:
    agents = [
        pod
        for pod in (*sight.pods, *sight.labelled)
        if weave_net.NETWORK.is_agent(pod)
        # On a node that is down, a deleted pod stays.
        if "deletionTimestamp" not in pod["metadata"]
    ]
    if not (agents or sight.has_weave_net_links):
        return None
    remedy = _LIVE_MOVE
    if sight.has_weave_net_name:
        remedy = (
            "If the manifest of weave-net has replaced its DaemonSet, run `kubectl delete "
            "--ignore-not-found validatingadmissionpolicybinding weave-net`, and apply Weave Net's "
            f"manifest again. {remedy}"
        )
    if not agents:
        remedy += ". If Weave Net is gone for good, reboot this node"
    return _problem(f"{_WEAVE_NET} serves this node", remedy)


def _serves(conflist: Conflist, sight: Sight) -> bool:
    """One that sorts after ours may be a leftover, so it needs a sign of life."""
    if conflist.rank is not Rank.AFTER_OURS:
        return conflist.rank is Rank.BEFORE_OURS
    if _name(conflist) == _WEAVE_NET:
        return False
    return any(map(has_running_sandbox, sight.pods)) or bool(daemon_sets(sight.pods))


def _steps(conflist: Conflist, sight: Sight) -> str:
    path, agents = f"{_CONF_DIR}/{conflist.file}", daemon_sets(sight.pods)
    steps = [f"run `kubectl -n {place} delete daemonset {name}`" for place, name in agents]
    provider = (sight.node.get("spec") or {}).get("providerID", "")
    if kind := re.fullmatch(r"kind://(docker|podman)/([\w.-]+)/.*", provider):
        engine, cluster = kind.groups()
        steps.append(
            f"run `for node in $(kind get nodes --name {cluster}); "
            f"do {engine} exec $node rm -f {path}; {engine} restart $node; done`"
        )
    else:
        # Without a conflist a Node is NotReady, and loses its pods after five minutes.
        steps.append(f"node by node, remove {path} and reboot at once")
    text = f"To replace it with an outage, {', and then '.join(steps)}"
    if not agents:
        return f"{text}. If it is only a leftover, remove the file, or set cni.exclusive=true"
    return f"{_LIVE_MOVE}. {text}" if _name(conflist) in ("flannel", "Calico") else text


def daemon_sets(pods: Sequence[Object]) -> list[tuple[str, str]]:
    """Namespace and name of the DaemonSets that look like the agents of another network."""
    return sorted(
        (pod["metadata"]["namespace"], owner["name"])
        for pod in pods
        if _is_agent(pod)
        for owner in pod["metadata"].get("ownerReferences") or ()
        if owner.get("kind") == "DaemonSet" and not _ADD_ONS.search(owner["name"])
    )


def _is_agent(pod: Object) -> bool:
    spec = pod["spec"]
    paths = [(each.get("hostPath") or {}).get("path", "") for each in spec.get("volumes") or ()]
    is_ours = "/run/weave" in paths
    return bool(spec.get("hostNetwork")) and not is_ours and any("/net.d" in p for p in paths)


def _name(conflist: Conflist) -> str:
    known = _NAMES.get(conflist.plugin) or _NAMES.get(conflist.network)
    return known or (f"the network {conflist.network}" if conflist.network else "another network")


def _problem(cause: str, remedy: str) -> Problem:
    cause += ", so weave-net has changed nothing here"
    return Problem("gossip", OTHER_NETWORK, Severity.ERROR, cause, remedy)
