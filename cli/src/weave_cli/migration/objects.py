"""Reads fields of Kubernetes objects. No I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from weave_kubernetes.answers import Object
from weave_kubernetes.migration import ANNOTATION, LABEL, old_network, old_pods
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
        """Those of Weave Net and flannel."""
        return list(filter(old_network, self.daemonsets))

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


def pod_spec(item: Object) -> Object:
    """Of a pod or of a DaemonSet."""
    return dict(item["spec"].get("template", item)["spec"])


def containers(item: Object) -> list[Object]:
    """Of a pod or of a DaemonSet."""
    return list(pod_spec(item)["containers"])


def variables(item: Object) -> dict[str, str]:
    """The variables with a value of their own. The first container that has one counts."""
    given = [each for container in reversed(containers(item)) for each in container.get("env", ())]
    return {each["name"]: each["value"] for each in given if each.get("value")}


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


def full_name(item: Object) -> str:
    """`shop/web`, or only the name of an object without a namespace."""
    return "/".join(filter(None, map(item["metadata"].get, ("namespace", "name"))))


def names(items: Iterable[Object], limit: int | None = None) -> str:
    """`shop/db, shop/web and 3 more`."""
    found = sorted(map(full_name, items))
    more = len(found) - len(found[:limit])
    return ", ".join(found[:limit]) + (f" and {more} more" if more else "")


def joined(ranges: Iterable[Prefix]) -> str:
    """The form of `migration.from` and of clusterCIDR."""
    return ",".join(map(str, ranges))
