"""What the kubelets have told the API server: the reasons why a node cannot run pods."""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime

from weave_cli.cluster import runtime
from weave_cli.cluster.agents import Agents, addresses
from weave_cli.console.failure import Unusable
from weave_cli.migration.objects import Cluster
from weave_kubernetes import objects, shared_addresses
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import full_name
from weave_kubernetes.survey import prefixes

# A kubelet gives up a call to its runtime after this time.
_SANDBOX_S = 120


class Kubelets:
    """Reads Nodes, waiting pods and their Events, as far as the user may."""

    def __init__(self, agents: Agents) -> None:
        self._agents = agents
        # The kinds that the user may not list in all namespaces.
        self._refused: set[str] = set()
        self._holders: dict[str, set[str]] = defaultdict(set)
        for name, node in agents.node_objects.items():
            for address in _addresses(node):
                self._holders[address].add(name)
        self._waiting: dict[str, list[Object]] = defaultdict(list)
        for pod in self._list("pods", "status.phase=Pending,spec.nodeName!="):
            if not (pod["status"].get("podIPs") or pod["spec"].get("hostNetwork")):
                self._waiting[pod["spec"]["nodeName"]].append(pod)
        self._warnings: dict[str, list[str]] = defaultdict(list)
        if self._waiting:
            for event in self._list("events", "type=Warning,involvedObject.kind=Pod"):
                self._warnings[event["involvedObject"].get("uid")].append(event.get("message", ""))

    def problems(
        self, name: str, ranges: Sequence[str], *, is_ready: bool, is_unused: bool
    ) -> Iterator[str]:
        """`is_ready`: the node's agent. `is_unused`: no pod of the node has our network."""
        node = self._agents.node_objects.get(name, {})
        if text := shared_addresses.explain(
            _addresses(node), self._holders, is_cut_off=not is_ready
        ):
            yield text
        # All the rest may only follow from the fault of an agent.
        if not is_ready:
            return
        agent = self._agents.pods[name]
        if unready := _condition(node, "Ready", "False"):
            message = unready.get("message", "")
            if runtime.NO_NETWORK in message:
                yield runtime.no_network(message, agent)
            else:
                yield f"its Node is not ready: {message}"
        elif text := self._why_pods_wait(self._waiting[name], agent, is_unused=is_unused):
            yield text
        elif is_unused and ranges:
            for pod in self._strays(name, ranges)[:1]:
                yield runtime.other_network(full_name(pod), addresses(pod)[0], agent)

    def _strays(self, node: str, ranges: Sequence[str]) -> list[Object]:
        """The pods that got another network while the agent was ready."""
        since = _condition(self._agents.pods[node], "Ready", "True").get("lastTransitionTime", "")
        new = [
            pod
            for pod in self._list("pods", f"spec.nodeName={node}")
            if addresses(pod) and not pod["spec"].get("hostNetwork")
            if pod["status"].get("startTime", "") > since
        ]
        cluster = Cluster([], new, [self._agents.daemonset])
        known = cluster.pods_in(prefixes([*ranges]) + prefixes(cluster.own("WEAVE_MIGRATION_FROM")))
        return [pod for pod in new if pod not in known]

    def _why_pods_wait(self, pods: list[Object], agent: Object, *, is_unused: bool) -> str:
        suspicion = ""
        # Before its switch, a node is unused on purpose.
        is_odd = is_unused and "events" not in self._refused and not _migrates(agent)
        for pod in pods:
            warnings = self._warnings[pod["metadata"]["uid"]]
            for message in reversed(warnings):
                if advice := runtime.missing_plugin(message, agent):
                    return f"{full_name(pod)} cannot start, because {advice}"
            # containerd may cause only one Event, and that expires after an hour.
            if is_odd and not warnings and _waited_s(pod) > _SANDBOX_S:
                suspicion = (
                    f"{full_name(pod)} gets no sandbox, and no pod here uses weave-net. If the"
                    f" container runtime does not find the plugin, {runtime.bin_advice(agent)}"
                )
        return suspicion

    def _list(self, kind: str, fields: str) -> list[Object]:
        for namespace in ("", self._agents.namespace):
            with contextlib.suppress(Unusable):
                return self._agents.kubectl.objects(kind, namespace, fields=fields)
            self._refused.add(kind)
        return []


def _addresses(node: Object) -> list[str]:
    """Those that the mesh dials. A silent Node has none: a new machine may have them now."""
    if _condition(node, "Ready", "Unknown"):
        return []
    found = objects.addresses(node, "InternalIP") or objects.addresses(node, "ExternalIP")
    return [str(each).partition("/")[0] for each in found]


def _migrates(agent: Object) -> bool:
    containers = agent["spec"].get("containers", ())
    variables = (each for container in containers for each in container.get("env", ()))
    return any(each["name"] == "WEAVE_MIGRATION_FROM" and each.get("value") for each in variables)


def _condition(item: Object, kind: str, status: str) -> Object:
    conditions = item.get("status", {}).get("conditions", ())
    return next((c for c in conditions if (c["type"], c["status"]) == (kind, status)), {})


def _waited_s(pod: Object) -> float:
    since = _condition(pod, "PodReadyToStartContainers", "False").get("lastTransitionTime")
    return time.time() - datetime.fromisoformat(since).timestamp() if since else 0
