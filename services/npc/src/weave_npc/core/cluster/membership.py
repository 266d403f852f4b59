"""Keeps track of the pods in each group, event by event.

A group exists while a policy uses it. The work for an event depends on its effect: a pod is only
compared with groups that can contain it, by namespace and by one label.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from weave_npc.core.facts import Labels, Namespace, Pod, PodKey
from weave_npc.core.policies.policy import PodGroup
from weave_npc.core.selector import Operator, Selector
from weave_npc.core.sharing import shared, trim

_Label = tuple[str, str]
# A namespace and a label. None: the pods can have different ones.
_Trait = tuple[str | None, _Label | None]
_NONE: frozenset[PodGroup] = frozenset()


class Move(NamedTuple):
    """One pod before and after an event, each with the groups in use that it belongs to."""

    before: Pod | None
    after: Pod | None
    left: frozenset[PodGroup]
    joined: frozenset[PodGroup]
    stayed: frozenset[PodGroup]


class Membership:
    """Pods, namespaces, and the groups in use. Each event returns the changed pods."""

    def __init__(self) -> None:
        self.pods: dict[PodKey, Pod] = {}
        self.namespaces: dict[str, Labels] = {}
        self._pods_in: defaultdict[str, set[PodKey]] = defaultdict(set)
        self._members: dict[PodGroup, set[PodKey]] = {}
        self._uses: dict[PodGroup, int] = {}
        # Pods with the same groups share the set.
        self._groups_of: dict[PodKey, frozenset[PodGroup]] = {}
        # Groups by a property that all their pods share.
        self._by_trait: defaultdict[_Trait, dict[PodGroup, None]] = defaultdict(dict)

    def members(self, group: PodGroup) -> Collection[PodKey]:
        """The pods of a group in use."""
        return self._members.get(group, ())

    def groups_of(self, pod: PodKey) -> frozenset[PodGroup]:
        """The groups in use that a pod belongs to."""
        return self._groups_of.get(pod, _NONE)

    def use(self, groups: Iterable[PodGroup]) -> None:
        """Keeps groups up to date until they are released as often."""
        for group in groups:
            self._uses[group] = self._uses.get(group, 0) + 1
            if self._uses[group] == 1:
                self._by_trait[_trait(group)][group] = None
                members = {key for key in self._candidates(group) if self._selects(group, key)}
                self._members[group] = members
                for key in members:
                    self._groups_of[key] = shared(self.groups_of(key) | {group})

    def release(self, groups: Iterable[PodGroup]) -> None:
        """Ends one use of each group."""
        for group in groups:
            self._uses[group] -= 1
            if not self._uses[group]:
                del self._uses[group]
                trait = _trait(group)
                del self._by_trait[trait][group]
                if not self._by_trait[trait]:
                    del self._by_trait[trait]
                for key in self._members.pop(group):
                    self._groups_of[key] = shared(self.groups_of(key) - {group})

    def put_pod(self, pod: Pod) -> list[Move]:
        """Adds or replaces a pod."""
        before = self.pods.get(pod.key)
        self.pods[pod.key] = pod
        self._pods_in[pod.key.namespace].add(pod.key)
        return [] if before == pod else [self._regroup(pod.key, before)]

    def remove_pod(self, key: PodKey) -> list[Move]:
        """Removes a pod; an unknown one changes nothing."""
        pod = self.pods.pop(key, None)
        if pod is None:
            return []
        self._pods_in[key.namespace].discard(key)
        if not self._pods_in[key.namespace]:
            del self._pods_in[key.namespace]
        groups = self._groups_of.pop(key, _NONE)
        for group in groups:
            self._members[group].discard(key)
        trim(len(self.pods) + len(self._uses))
        return [Move(pod, None, groups, frozenset(), frozenset())]

    def put_namespace(self, namespace: Namespace) -> list[Move]:
        """Adds or replaces a namespace."""
        if self.namespaces.get(namespace.name) == namespace.labels:
            return []
        self.namespaces[namespace.name] = namespace.labels
        return self._regroup_namespace(namespace.name)

    def remove_namespace(self, name: str) -> list[Move]:
        """Removes a namespace. Its pods stay, and belong only to groups that name it."""
        self.namespaces.pop(name, None)
        return self._regroup_namespace(name)

    def _regroup_namespace(self, name: str) -> list[Move]:
        moves = (self._regroup(key, self.pods[key]) for key in self._pods_in.get(name, ()))
        return [move for move in moves if move.left or move.joined]

    def _regroup(self, key: PodKey, old: Pod | None) -> Move:
        before = self.groups_of(key)
        after = shared(
            frozenset(group for group in self._possible_groups(key) if self._selects(group, key))
        )
        joined, left = after - before, before - after
        for group in joined:
            self._members[group].add(key)
        for group in left:
            self._members[group].discard(key)
        self._groups_of[key] = after
        return Move(old, self.pods[key], left, joined, before & after)

    def _possible_groups(self, key: PodKey) -> Iterator[PodGroup]:
        for label in (*self.pods[key].labels.items(), None):
            for namespace in (key.namespace, None):
                yield from self._by_trait.get((namespace, label), ())

    def _candidates(self, group: PodGroup) -> Iterable[PodKey]:
        if isinstance(group.namespaces, str):
            return self._pods_in.get(group.namespaces, ())
        matching = (
            name for name, labels in self.namespaces.items() if group.namespaces.matches(labels)
        )
        return (key for name in matching for key in self._pods_in.get(name, ()))

    def _selects(self, group: PodGroup, key: PodKey) -> bool:
        if not group.pods.matches(self.pods[key].labels):
            return False
        if isinstance(group.namespaces, str):
            return group.namespaces == key.namespace
        # A selector of namespaces matches nothing until the namespace is known.
        labels = self.namespaces.get(key.namespace)
        return labels is not None and group.namespaces.matches(labels)


def _trait(group: PodGroup) -> _Trait:
    namespace = group.namespaces if isinstance(group.namespaces, str) else None
    return namespace, _required_label(group.pods)


def _required_label(selector: Selector) -> _Label | None:
    required = (
        (each.key, value)
        for each in selector.requirements
        if each.operator is Operator.IN and len(each.values) == 1
        for value in each.values
    )
    return min(required, default=None)
