"""Finds the subjects of policies that select some pods of this node.

The work grows with the sum of pods and subjects, even if each subject selects other pods.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from weave_model.prefix import Family
from weave_npc.core.cluster.world import World
from weave_policy.facts import PodKey
from weave_policy.groups import PodMasks, bits_of
from weave_policy.policy import PodGroup


class Selection:
    """Pods of one namespace with the same subjects and families are one *kind*.

    A set of kinds is an integer that has the bit of one pod of each.
    """

    def __init__(self, world: World, pods: Mapping[PodKey, tuple[Family, ...]]) -> None:
        """`pods` has the families in which each has addresses."""
        self._keys = list(pods)
        listed = [world.pods[key] for key in pods]
        candidates = world.possible_subjects(listed)
        masks = PodMasks(listed, world.namespaces, candidates)
        found = {subject: mask for subject in candidates if (mask := masks.of([subject]))}
        by_families: defaultdict[tuple[Family, ...], int] = defaultdict(int)
        for bit, families in enumerate(pods.values()):
            by_families[families] |= 1 << bit
        parts = list(by_families.values())
        for mask in set(found.values()):
            if len(parts) < len(listed):
                parts = [half for part in parts for half in (part & mask, part & ~mask) if half]
        self._pods_of = {part.bit_length() - 1: part for part in parts}
        kinds = sum(1 << bit for bit in self._pods_of)
        self.subjects: dict[PodGroup, int] = {each: mask & kinds for each, mask in found.items()}
        self.families = {families: mask & kinds for families, mask in by_families.items()}

    def kinds(self) -> Iterator[tuple[int, tuple[Family, ...], list[PodKey]]]:
        """Yields the number of each kind's bit, its families and its pods."""
        for families, mask in self.families.items():
            for bit in bits_of(mask):
                yield bit, families, [self._keys[each] for each in bits_of(self._pods_of[bit])]
