"""Chooses the labels by which a policy selects a workload."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial
from typing import Any, Generic, TypeVar

from weave_cli.policies.record.facts import Labels
from weave_model.workloads import JOB_NAME, Workload
from weave_policy import selector as model
from weave_policy.facts import Pod
from weave_policy.groups import GroupIndex, is_member
from weave_policy.policy import PodGroup

T = TypeVar("T")

# Labels that say what a workload is. A selector has all that the pods have.
IDENTITY = (
    *("app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/component"),
    *("app", "k8s-app", "name", "run", "component"),
    # Those of programs that give each run or revision a name of its own.
    *("serving.knative.dev/service", "dag_id", "task_id", "cnpg.io/cluster", "cnpg.io/jobRole"),
    *("tekton.dev/pipeline", "tekton.dev/pipelineTask", "tekton.dev/task", "spark-role"),
    *("workflows.argoproj.io/workflow-template", "workflows.argoproj.io/cron-workflow"),
    *("svccontroller.k3s.cattle.io/svcname", "svccontroller.k3s.cattle.io/svcnamespace"),
)
# A release or a failover changes these.
_RELEASE_KEY = re.compile(r"(?i)(version|revision|chart|hash|checksum|commit|sha|build|uid|tag)$")
_PASSING_VALUE = re.compile(
    r"v?\d+\.\d.*|[0-9a-f]{7,}|primary|master|replica|standby|leader|follower"
)
# The end of a name with a number of a run, a revision or a hash.
_GENERATED = re.compile(r"-(v?\d+|(?=[a-f]*\d)[0-9a-f]{7,})$")


@dataclass(frozen=True)
class Selector:
    """The labels that a new policy asks for, in the order in which it lists them."""

    labels: tuple[tuple[str, str], ...]
    present: tuple[str, ...] = ()
    absent: tuple[str, ...] = ()

    @property
    def doubt(self) -> str:
        """Why it may not fit the next pod, or may fit a stranger. Empty: no reason is known."""
        if not self.labels:
            return "The pods have no stable label. Give them one, and select by it."
        if JOB_NAME in dict(self.labels):
            return "A Job with another name will not match. Give the pods a label of their own."
        if lacking := ", ".join(key for key in self.absent if key in IDENTITY):
            return f"Check that the next release does not add {lacking}."
        doubtful = (k for k, v in self.labels if k not in IDENTITY or _GENERATED.search(v))
        keys = ", ".join(doubtful)
        return keys and f"Check that the next release or run keeps the value of {keys}."

    @cached_property
    def parsed(self) -> model.Selector:
        """npc reads it so."""
        return model.parse_selector(self.raw())

    def raw(self) -> dict[str, Any]:
        """Returns it as a policy has it."""
        wanted = [{"key": key, "operator": "Exists"} for key in self.present]
        wanted += [{"key": key, "operator": "DoesNotExist"} for key in self.absent]
        found = {"matchLabels": dict(self.labels), "matchExpressions": wanted}
        return {key: value for key, value in found.items() if value}


class Index(Generic[T]):
    """Finds the items whose groups have a pod, without trying all of them."""

    def __init__(self) -> None:
        self._groups = GroupIndex()
        self._items: dict[PodGroup, list[tuple[int, T]]] = {}
        self._count = 0

    def add(self, group: PodGroup, item: T) -> None:
        """`find` returns the item."""
        self._groups.add(group)
        self._items.setdefault(group, []).append((self._count, item))
        self._count += 1

    def find(self, pods: Sequence[Pod], namespaces: Mapping[str, Labels]) -> list[T]:
        """The items for any of these pods, in the order in which they were added."""
        found = {
            at: item
            for group in self._groups.candidates(*pods)
            if any(is_member(pod, group, namespaces) for pod in pods)
            for at, item in self._items[group]
        }
        return [found[at] for at in sorted(found)]


class Selectors:
    """`variants` has the stable labels of each workload's pods. A namespace may have thousands."""

    def __init__(self, variants: Mapping[Workload, Sequence[Labels]]) -> None:
        self._labels: dict[Workload, list[Labels]] = {}
        # By namespace, and by namespace and label.
        self._having: defaultdict[tuple[str, ...], dict[Workload, None]] = defaultdict(dict)
        for each, listed in sorted(variants.items()):
            self._labels[each] = list(listed)
            for label in ((), *(label for labels in listed for label in labels.items())):
                self._having[each.namespace, *label][each] = None
        self._matched = cache(self._match)
        self._known: dict[Workload, Selector] = {}

    def of(self, workload: Workload) -> Selector:
        """The fewest labels that tell a workload from the others of its namespace."""
        if workload not in self._known:
            self._known[workload] = self._choose(workload)
        return self._known[workload]

    def others(self, workload: Workload) -> list[Workload]:
        """Those that its selector also matches."""
        matched = self._matched(workload.namespace, self.of(workload))
        return [each for each in matched if each != workload]

    def _match(self, namespace: str, selector: Selector) -> list[Workload]:
        near = min((self._having[namespace, *each] for each in ((), *selector.labels)), key=len)
        return [each for each in near if any(map(selector.parsed.matches, self._labels[each]))]

    def _choose(self, workload: Workload) -> Selector:
        own, matched = self._labels[workload], partial(self._matched, workload.namespace)

        def narrowed(chosen: Selector, narrower: Selector) -> Selector:
            count = len(matched(chosen))
            return narrower if count > 1 and len(matched(narrower)) < count else chosen

        common = common_labels(own)
        lasting = [k for k, v in sorted(common.items()) if is_lasting(k, v, workload.name)]
        # A Job's name is the last resort.
        lasting.sort(key=JOB_NAME.__eq__)
        usual = [key for key in lasting if key != JOB_NAME] or lasting
        chosen = Selector(_pairs(common, [key for key in IDENTITY if key in common] or usual))
        if not all(JOB_NAME in each for each in own):
            is_never_a_job = not any(JOB_NAME in each for each in own)
            chosen = narrowed(chosen, replace(chosen, absent=(JOB_NAME,) * is_never_a_job))
        elif len(matched(chosen)) > 1 or not chosen.labels:
            chosen = replace(chosen, present=(JOB_NAME,))
        for key in lasting:
            added = _pairs(common, [*dict(chosen.labels), key])
            chosen = narrowed(chosen, replace(chosen, labels=added))
        for key in (e for e in IDENTITY if chosen.labels and not any(e in each for each in own)):
            # Helm charts often give only the further workloads a component.
            chosen = narrowed(chosen, replace(chosen, absent=(*chosen.absent, key)))
        if not chosen.labels:
            # Without a label of its own, a workload is what the others are not.
            had = {key for each in own for key in each}
            others = (labels for other in matched(chosen) for labels in self._labels[other])
            lacking = filter(None, (_first_key(labels, had) for labels in others))
            chosen = replace(chosen, absent=tuple(sorted({*chosen.absent, *lacking})))
        return chosen


def common_labels(variants: Sequence[Labels]) -> dict[str, str]:
    """Those that all of these pods have."""
    return {k: v for k, v in variants[0].items() if all(each.get(k) == v for each in variants)}


def is_lasting(key: str, value: str, workload: str) -> bool:
    """Istio's workload reviews-v2 keeps `version: v2`, because that is a part of its name."""
    if key == JOB_NAME or _RELEASE_KEY.search(key) or _PASSING_VALUE.fullmatch(value):
        return bool(value) and f"-{value}-" in f"-{workload}-"
    return True


def _pairs(labels: Labels, keys: Iterable[str]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted({(key, labels[key]) for key in keys}))


def _first_key(labels: Labels, without: set[str]) -> str:
    keys = (*(key for key in IDENTITY if key in labels), *sorted(labels))
    return next((key for key in keys if key not in without), "")
