"""Finds the few policies of a pod that are about a port, so that a comparison need not ask all."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from weave_npc.core.changes.traffic import Span
from weave_npc.core.verdicts.verdict import Judgement, Reason
from weave_policy.policy import Direction, Policy, PortRange, Tier


class ByPort:
    """An index of single ports. Policies with ranges or names are always asked."""

    def __init__(self, policies: Sequence[Policy], direction: Direction) -> None:
        self._policies = policies
        isolating = [n for n, each in enumerate(policies) if each.tier is Tier.NETWORK_POLICY]
        self._isolating = tuple(policies[n].ref for n in isolating)
        # One of them is enough for the default deny.
        self._always = set(isolating[:1])
        self._single: defaultdict[object, set[int]] = defaultdict(set)
        for number, policy in enumerate(policies):
            for rule in policy.rules(direction) or ():
                for port in rule.ports or [None]:
                    if isinstance(port, PortRange) and port.first == port.last:
                        self._single[port.protocol, port.first].add(number)
                    else:
                        self._always.add(number)

    def about(self, span: Span) -> list[Policy]:
        """Policies that give the same verdict as all, in their order."""
        numbers = self._always | self._single[span.protocol, span.first]
        return [self._policies[number] for number in sorted(numbers)]

    def completed(self, judged: Judgement) -> Judgement:
        """A default deny also names the policies that were not asked."""
        is_default = judged.reason is Reason.DEFAULT_DENY
        return replace(judged, policies=self._isolating) if is_default else judged
