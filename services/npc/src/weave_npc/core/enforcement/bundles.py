"""Puts the NetworkPolicies with the same subject into bundles, each of which becomes one chain.

A new policy goes to the first bundle with room. So many new policies rewrite few old ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.selection import Selection
from weave_policy.policy import Direction, PodGroup, Policy, PolicyRef

_POLICIES_OF_A_BUNDLE = 64


class Summary(NamedTuple):
    """The directions in which a bundle isolates its pods, or would without staging."""

    isolated: frozenset[Direction]
    staged: frozenset[Direction]
    # The first enforced policy that has a rule.
    first: PolicyRef | None


class Bundle:
    """It is replaced when one of its policies changes, so it can stand for its chains."""

    def __init__(self, policies: dict[PolicyRef, Policy]) -> None:
        self.policies = policies

    @cached_property
    def enforced(self) -> list[Policy]:
        """Those that are not staged, in their order."""
        return [each for _, each in sorted(self.policies.items()) if not each.is_staged]

    @cached_property
    def summary(self) -> Summary:
        """It is the same for all pods."""
        return Summary(
            directions(self.enforced),
            directions(each for each in self.policies.values() if each.is_staged),
            next((each.ref for each in self.enforced if each.ingress or each.egress), None),
        )


class Bundles:
    """Has the bundles of those subjects that have selected a pod of this node."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._of_subject: dict[PodGroup, list[Bundle]] = {}

    def follow(self, before: Policy | None, after: Policy | None) -> None:
        """Takes the change of one policy in the world."""
        if before and (bundles := self._of_subject.get(before.subject)):
            at = next(at for at, each in enumerate(bundles) if before.ref in each.policies)
            policies = {ref: p for ref, p in bundles[at].policies.items() if ref != before.ref}
            if after and after.subject == before.subject:
                policies[after.ref], after = after, None
            bundles[at : at + 1] = [Bundle(policies)] if policies else []
            if not bundles:
                del self._of_subject[before.subject]
        if after and (bundles := self._of_subject.get(after.subject)):
            for at, each in enumerate(bundles):
                if len(each.policies) < _POLICIES_OF_A_BUNDLE:
                    bundles[at] = Bundle(each.policies | {after.ref: after})
                    return
            bundles.append(Bundle({after.ref: after}))

    def selecting(self, pods: Selection) -> Iterator[tuple[Bundle, int]]:
        """Yields each bundle with the kinds of pods that it selects."""
        for subject, mask in pods.subjects.items():
            if isinstance(subject.namespaces, str):
                if subject not in self._of_subject:
                    self._of_subject[subject] = _bundled(self._world.having(subject))
                for bundle in self._of_subject[subject]:
                    yield bundle, mask


def directions(policies: Iterable[Policy]) -> frozenset[Direction]:
    """Returns the directions that any of the policies mentions."""
    return frozenset(d for policy in policies for d in Direction if policy.rules(d) is not None)


def _bundled(policies: Iterable[Policy]) -> list[Bundle]:
    listed, size = sorted((each.ref, each) for each in policies), _POLICIES_OF_A_BUNDLE
    return [Bundle(dict(listed[at : at + size])) for at in range(0, len(listed), size)]
