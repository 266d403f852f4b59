"""Finds the parts of policies that cannot work with the pods that there are.

A selector without any pod is not among them, because its pods may still come.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_npc.core.facts import Labels, Pod
from weave_npc.core.policies.policy import Direction, PodGroup, Policy, PortName, Rule
from weave_npc.core.selector import EVERYTHING, Operator

ONLY_HOST_PODS = "it selects only pods with hostNetwork, to which no policy applies"
# A policy can have thousands of rules.
_MOST_TEXTS = 3


class _Index:
    """Has one of all pods that policies cannot tell apart, and finds those of a group."""

    def __init__(self, pods: Iterable[Pod], namespaces: Mapping[str, Labels]) -> None:
        self._namespaces = namespaces
        # By namespace and label. None stands for any.
        self._pods: defaultdict[tuple[str | None, tuple[str, str] | None], list[Pod]]
        self._pods = defaultdict(list)
        # Pods with equal labels or ports usually share these objects.
        unlike = {(pod.key.namespace, id(pod.labels), id(pod.ports)): pod for pod in pods}
        for pod in unlike.values():
            for label in (None, *pod.labels.items()):
                self._pods[pod.key.namespace, label].append(pod)
                self._pods[None, label].append(pod)

    def has(self, group: PodGroup) -> bool:
        return next(self.of(group), None) is not None

    def of(self, group: PodGroup) -> Iterator[Pod]:
        wanted = group.namespaces
        for pod in self._candidates(group, wanted if isinstance(wanted, str) else None):
            labels = self._namespaces.get(pod.key.namespace)
            is_there = isinstance(wanted, str) or (labels is not None and wanted.matches(labels))
            if is_there and group.pods.matches(pod.labels):
                yield pod

    def _candidates(self, group: PodGroup, namespace: str | None) -> Iterable[Pod]:
        found = self._pods.get((namespace, None), ())
        for each in group.pods.requirements if found else ():
            if each.operator is Operator.IN:
                lists = (self._pods.get((namespace, (each.key, v)), ()) for v in each.values)
                return (pod for listed in lists for pod in listed)
        return found


class Futility:
    """Knows the pods of one moment. `host_pods` are those with hostNetwork."""

    def __init__(
        self, pods: Iterable[Pod], host_pods: Iterable[Pod], namespaces: Mapping[str, Labels]
    ) -> None:
        self._pods, self._host_pods = _Index(pods, namespaces), _Index(host_pods, namespaces)

    def texts(self, policy: Policy) -> tuple[str, ...]:
        """What cannot work. The texts name no pod, so all nodes say the same."""
        if self._is_on_hosts(policy.subject):
            return (ONLY_HOST_PODS,)
        found = [
            f"{direction} rule {number}: {text}"
            for direction in Direction
            for number, rule in enumerate(policy.rules(direction) or (), 1)
            for text in self._of_rule(policy, direction, rule)
        ]
        more = len(found) - _MOST_TEXTS
        return (*found[:_MOST_TEXTS], *[f"and {more} more"] * (more > 0))

    def _of_rule(self, policy: Policy, direction: Direction, rule: Rule) -> Iterator[str]:
        groups = [peer for peer in rule.peers or () if isinstance(peer, PodGroup)]
        # Any other peer may be there for the same pods, by the addresses of their nodes.
        has_only_pods = bool(groups) and len(groups) == len(rule.peers or ())
        if has_only_pods and (on_hosts := next(filter(self._is_on_hosts, groups), None)):
            yield (
                f"the peer with {on_hosts.pods} matches only pods with hostNetwork, "
                "which policies know by the addresses of their nodes"
            )
        if direction is Direction.INGRESS or has_only_pods:
            servers = [policy.subject] if direction is Direction.INGRESS else groups
            for port in dict.fromkeys(rule.ports or ()):
                if isinstance(port, PortName) and self._is_missing(port, servers):
                    whose = (
                        "that the policy selects"
                        if direction is Direction.INGRESS
                        else "among its peers"
                    )
                    kind = f"{port.protocol} port" if port.protocol else "port"
                    yield f"no pod {whose} has a {kind} named {port.name!r}"

    def _is_on_hosts(self, group: PodGroup) -> bool:
        return self._host_pods.has(group) and not self._pods.has(group)

    def _is_missing(self, port: PortName, servers: Sequence[PodGroup]) -> bool:
        # A rule for whole namespaces is also meant for workloads that come later.
        if any(group.pods == EVERYTHING or not self._pods.has(group) for group in servers):
            return False
        ports = (each for group in servers for pod in self._pods.of(group) for each in pod.ports)
        return not any(e.name == port.name and port.protocol in (None, e.protocol) for e in ports)
