"""Finds the parts of policies that cannot work with the pods that there are.

A selector without any pod is not among them, because its pods may still come.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_policy.facts import Labels, Pod
from weave_policy.groups import PodMasks
from weave_policy.policy import Direction, PodGroup, Policy, PortName, Rule, pod_groups
from weave_policy.selector import EVERYTHING

ONLY_HOST_PODS = "it selects only pods with hostNetwork, to which no policy applies"
# A policy can have thousands of rules.
_MOST_TEXTS = 3


class Futility:
    """Knows the pods of one moment. `host_pods` are those with hostNetwork."""

    def __init__(
        self,
        pods: Sequence[Pod],
        host_pods: Sequence[Pod],
        namespaces: Mapping[str, Labels],
        policies: Iterable[Policy],
    ) -> None:
        """It answers only for these policies."""
        groups = [group for policy in policies for group in pod_groups(policy)]
        self._pods, self._host_pods = (PodMasks(e, namespaces, groups) for e in (pods, host_pods))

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
        names = [each for each in rule.ports or () if isinstance(each, PortName)]
        if not names or not (direction is Direction.INGRESS or has_only_pods):
            return
        servers = [policy.subject] if direction is Direction.INGRESS else groups
        # A rule for whole namespaces is also meant for workloads that come later.
        if any(group.pods == EVERYTHING or not self._pods.of([group]) for group in servers):
            return
        whose = "that the policy selects" if direction is Direction.INGRESS else "among its peers"
        mask = self._pods.of(servers)
        for port in (
            each for each in dict.fromkeys(names) if not mask & self._pods.with_port(each)
        ):
            kind = f"{port.protocol} port" if port.protocol else "port"
            yield f"no pod {whose} has a {kind} named {port.name!r}"

    def _is_on_hosts(self, group: PodGroup) -> bool:
        return bool(self._host_pods.of([group])) and not self._pods.of([group])
