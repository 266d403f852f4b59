"""Matches pods with groups: one pod with many groups, or many groups with many pods.

Neither compares each pod with each group, and nothing is stored for a pair of them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, reduce
from operator import or_

from weave_npc.core.facts import Labels, Pod
from weave_npc.core.policies.policy import PodGroup
from weave_npc.core.selector import Operator, Requirement, Selector

_Label = tuple[str, str]
# The mask of so few pods is made again at each use. Kept, they would need the square of the pods.
_FEW = 8


def is_member(pod: Pod, group: PodGroup, namespaces: Mapping[str, Labels]) -> bool:
    """Tells whether a pod is in a group. A selector matches no namespace that is unknown."""
    if isinstance(group.namespaces, str):
        return group.namespaces == pod.key.namespace and group.pods.matches(pod.labels)
    labels = namespaces.get(pod.key.namespace)
    return (
        labels is not None and group.pods.matches(pod.labels) and group.namespaces.matches(labels)
    )


def bits_of(mask: int) -> Iterator[int]:
    """Yields the number of each bit that is set."""
    digits = f"{mask:b}"
    at = digits.find("1")
    while at >= 0:
        yield len(digits) - 1 - at
        at = digits.find("1", at + 1)


class GroupIndex:
    """Finds the groups that can contain a pod, by its namespace and by one label."""

    def __init__(self) -> None:
        # None: the pods of the group can differ in that.
        self._groups: dict[tuple[str | None, _Label | None], dict[PodGroup, None]] = {}

    def add(self, group: PodGroup) -> None:
        """Adds a group."""
        self._groups.setdefault(_trait(group), {})[group] = None

    def remove(self, group: PodGroup) -> None:
        """Removes a group that was added."""
        trait = _trait(group)
        del self._groups[trait][group]
        if not self._groups[trait]:
            del self._groups[trait]

    def candidates(self, *pods: Pod) -> list[PodGroup]:
        """Returns all groups of these pods, and some others."""
        traits = {
            trait
            for pod in (pods if self._groups else ())
            for label in (*pod.labels.items(), None)
            for trait in ((pod.key.namespace, label), (None, label))
            if trait in self._groups
        }
        return [group for trait in traits for group in self._groups[trait]]


class PodMasks:
    """Answers questions about the given groups. A set of pods is an integer with a bit for each."""

    def __init__(
        self, pods: Sequence[Pod], namespaces: Mapping[str, Labels], groups: Collection[PodGroup]
    ) -> None:
        self._pods = pods
        self.all = (1 << len(pods)) - 1
        bits: defaultdict[str, list[int]] = defaultdict(list)
        for bit, pod in enumerate(pods):
            bits[pod.key.namespace].append(bit)
        self._in_namespace = {name: _mask(each) for name, each in bits.items()}
        known = [name for name in bits if name in namespaces]
        self._known = sum(self._in_namespace[name] for name in known)
        self._by_pod = _LabelMasks(
            ((pod.labels, (bit,)) for bit, pod in enumerate(pods)), (each.pods for each in groups)
        )
        self._by_namespace = _LabelMasks(
            ((namespaces[name], bits[name]) for name in known),
            (each.namespaces for each in groups if not isinstance(each.namespaces, str)),
        )

    def of(self, groups: Iterable[PodGroup]) -> int:
        """Returns the pods that are in any of these groups."""
        return reduce(or_, map(self._members, groups), 0)

    def pods(self, mask: int) -> Iterator[Pod]:
        """Yields the pods of a set."""
        return map(self._pods.__getitem__, bits_of(mask))

    def with_ports(self, mask: int) -> int:
        """Returns those pods of a set that have named ports."""
        return mask & reduce(or_, self._port_digits, 0)

    def count_ports(self, mask: int) -> int:
        """Counts the named ports of the pods of a set."""
        return sum((mask & each).bit_count() << n for n, each in enumerate(self._port_digits))

    @cached_property
    def _port_digits(self) -> list[int]:
        """For each binary digit, the pods whose number of named ports has it."""
        counts = [len(pod.ports) for pod in self._pods]
        digits = range(max(counts, default=0).bit_length())
        return [_mask([bit for bit, n in enumerate(counts) if n >> d & 1]) for d in digits]

    def _members(self, group: PodGroup) -> int:
        if isinstance(group.namespaces, str):
            within = self._in_namespace.get(group.namespaces, 0)
        else:
            within = self._by_namespace.matching(group.namespaces, self._known)
        return self._by_pod.matching(group.pods, within)


class _LabelMasks:
    """Indexes those labels that the selectors ask for. Each entry has labels and their bits."""

    def __init__(
        self, entries: Iterable[tuple[Labels, Sequence[int]]], selectors: Iterable[Selector]
    ) -> None:
        self._bits: dict[str, dict[str, list[int]]] = {
            each.key: {} for selector in selectors for each in selector.requirements
        }
        self._masks: dict[tuple[str, str | None], int] = {}
        for labels, bits in entries if self._bits else ():
            for key in self._bits if len(self._bits) < len(labels) else labels:
                if key in self._bits and (value := labels.get(key)) is not None:
                    self._bits[key].setdefault(value, []).extend(bits)

    def matching(self, selector: Selector, within: int) -> int:
        for each in selector.requirements:
            having = self._having(each)
            within &= having if each.operator in (Operator.IN, Operator.EXISTS) else ~having
        return within

    def _having(self, wanted: Requirement) -> int:
        """The pods with the key, and with one of the values if it lists any."""
        values: Iterable[str | None] = wanted.values or (None,)
        return reduce(or_, (self._with_label(wanted.key, value) for value in values))

    def _with_label(self, key: str, value: str | None) -> int:
        if (mask := self._masks.get((key, value))) is not None:
            return mask
        found = self._bits[key]
        bits = [b for each in found.values() for b in each] if value is None else found.get(value)
        mask = _mask(bits) if bits else 0
        if bits and len(bits) > _FEW:
            self._masks[key, value] = mask
        return mask


def _mask(bits: Sequence[int]) -> int:
    octets = bytearray(max(bits, default=0) // 8 + 1)
    for bit in bits:
        octets[bit >> 3] |= 1 << (bit & 7)
    return int.from_bytes(octets, "little")


def _trait(group: PodGroup) -> tuple[str | None, _Label | None]:
    required = (
        (each.key, value)
        for each in group.pods.requirements
        if each.operator is Operator.IN and len(each.values) == 1
        for value in each.values
    )
    namespace = group.namespaces if isinstance(group.namespaces, str) else None
    return namespace, min(required, default=None)
