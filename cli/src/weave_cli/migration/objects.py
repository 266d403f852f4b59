"""Reads how the objects of a cluster show its agents and a migration. No I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from weave_kubernetes.answers import Object
from weave_kubernetes.migration import ANNOTATION, LABEL, old_pods
from weave_kubernetes.objects import containers, variables
from weave_kubernetes.old_networks import run_by
from weave_model.prefix import Prefix

# On a Node while `switch` works on it. Agents may write only the prefix weave-net.io/.
SWITCHING = "migration.weave-net.io/switching"


@dataclass(frozen=True, slots=True)
class Cluster:
    """Objects of all namespaces."""

    nodes: list[Object]
    pods: list[Object]
    daemonsets: list[Object]

    @property
    def agents(self) -> Object | None:
        """The DaemonSet of weave-net, whatever its name."""
        for daemonset in self.daemonsets:
            if any("weave_gossip" in each.get("command", ()) for each in containers(daemonset)):
                return daemonset
        return None

    @property
    def old_daemonsets(self) -> list[Object]:
        """Those of the networks that a cluster can migrate from."""
        return list(filter(run_by, self.daemonsets))

    @property
    def moves_from_k3s(self) -> bool:
        """Whether the agents have migration.k3s."""
        return self.own("WEAVE_MIGRATION_K3S") == "true"

    def own(self, variable: str) -> str:
        """A variable of weave-net's agents. Empty if it is not set."""
        agents = self.agents
        return variables(agents).get(variable, "") if agents else ""

    def pods_in(self, ranges: Iterable[Prefix]) -> list[Object]:
        """The pods that use an address of these ranges."""
        return old_pods(self.pods, [ipaddress.ip_network(str(each)) for each in ranges])


def is_ready(item: Object) -> bool:
    """Of a pod or of a Node."""
    conditions = item.get("status", {}).get("conditions", ())
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)


def state(node: Object) -> str:
    """What the node's agent reports of the migration. Empty without an agent."""
    return str(node["metadata"].get("annotations", {}).get(ANNOTATION, ""))


def is_labelled(node: Object) -> bool:
    """Whether the node is told to switch."""
    return bool(node["metadata"].get("labels", {}).get(LABEL) == "true")


def is_interrupted(node: Object) -> bool:
    """Whether a switch of this node has begun and not ended."""
    return SWITCHING in node["metadata"].get("annotations", {})
