"""Matches pods with groups: one pod with many groups, or many groups with many pods.

Neither compares each pod with each group, and nothing is stored for a pair of them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache, reduce
from operator import or_

from weave_policy.facts import Labels, Pod
from weave_policy.policy import PodGroup, PortName
from weave_policy.selector import Operator, Selector

_Label = tuple[str, str]
# The mask of so few pods is made again at each use. Kept, they would need the square of the pods.
_FEW = 8
_RECENT_GROUPS = 1024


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
        """Adds a group under its rarest label, because thousands can share another one."""
        traits = _traits(group)
        if not any(group in self._groups.get(each, ()) for each in traits):
            trait = min(traits, key=lambda each: len(self._groups.get(each, ())))
            self._groups.setdefault(trait, {})[group] = None

    def remove(self, group: PodGroup) -> None:
        """Removes a group that was added."""
        trait = next(each for each in _traits(group) if group in self._groups.get(each, ()))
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
        # Each rule of a policy may ask for its subject again.
        self._recent = lru_cache(_RECENT_GROUPS)(self._members)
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
        return reduce(or_, map(self._recent, groups), 0)

    def pods(self, mask: int) -> Iterator[Pod]:
        """Yields the pods of a set."""
        return map(self._pods.__getitem__, bits_of(mask))

    def with_port(self, wanted: PortName) -> int:
        """Returns the pods that have a port with this name."""
        return self._by_port.having(wanted.name, wanted.protocol)

    @cached_property
    def _by_port(self) -> _Masks:
        found = _Masks()
        for bit, pod in enumerate(self._pods):
            for port in pod.ports:
                found.bits.setdefault(port.name, {}).setdefault(port.protocol, []).append(bit)
        return found

    def _members(self, group: PodGroup) -> int:
        if isinstance(group.namespaces, str):
            within = self._in_namespace.get(group.namespaces, 0)
        else:
            within = self._by_namespace.matching(group.namespaces, self._known)
        return self._by_pod.matching(group.pods, within)


class _Masks:
    """Has the bits for each key and value, and makes their masks when they are needed."""

    def __init__(self) -> None:
        self.bits: dict[str, dict[str, list[int]]] = {}
        self._masks: dict[tuple[str, str | None], int] = {}

    def having(self, key: str, value: str | None) -> int:
        """None stands for any value."""
        if (mask := self._masks.get((key, value))) is not None:
            return mask
        found = self.bits.get(key, {})
        bits = [b for each in found.values() for b in each] if value is None else found.get(value)
        mask = _mask(bits) if bits else 0
        if bits and len(bits) > _FEW:
            self._masks[key, value] = mask
        return mask


class _LabelMasks(_Masks):
    """Indexes those labels that the selectors ask for. Each entry has labels and their bits."""

    def __init__(
        self, entries: Iterable[tuple[Labels, Sequence[int]]], selectors: Iterable[Selector]
    ) -> None:
        super().__init__()
        self.bits = {each.key: {} for selector in selectors for each in selector.requirements}
        for labels, bits in entries if self.bits else ():
            for key in self.bits if len(self.bits) < len(labels) else labels:
                if key in self.bits and (value := labels.get(key)) is not None:
                    self.bits[key].setdefault(value, []).extend(bits)

    def matching(self, selector: Selector, within: int) -> int:
        for each in selector.requirements:
            having = reduce(or_, (self.having(each.key, value) for value in each.values or (None,)))
            within &= having if each.operator in (Operator.IN, Operator.EXISTS) else ~having
        return within


def _mask(bits: Sequence[int]) -> int:
    octets = bytearray(max(bits, default=0) // 8 + 1)
    for bit in bits:
        octets[bit >> 3] |= 1 << (bit & 7)
    return int.from_bytes(octets, "little")


def _traits(group: PodGroup) -> list[tuple[str | None, _Label | None]]:
    required = (
        (each.key, value)
        for each in group.pods.requirements
        if each.operator is Operator.IN and len(each.values) == 1
        for value in each.values
    )
    namespace = group.namespaces if isinstance(group.namespaces, str) else None
    return [(namespace, label) for label in sorted(required)] or [(namespace, None)]
