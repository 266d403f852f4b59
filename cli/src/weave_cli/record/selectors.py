"""Chooses the labels by which a policy selects a workload."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial

from weave_model.workloads import JOB_NAME, Workload

Labels = Mapping[str, str]

# Labels that say what a workload is. A selector has all that the pods have.
_IDENTITY = (
    *("app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/component"),
    *("app", "k8s-app", "name", "run", "component"),
)
# A release or a failover changes these.
_RELEASE_KEY = re.compile(r"(?i)(version|revision|chart|hash|checksum|commit|sha|build|uid|tag)$")
_PASSING_VALUE = re.compile(
    r"v?\d+\.\d.*|[0-9a-f]{7,}|primary|master|replica|standby|leader|follower"
)


@dataclass(frozen=True, slots=True)
class Selector:
    """`also` are the other workloads that it matches."""

    labels: tuple[tuple[str, str], ...]
    present: tuple[str, ...] = ()
    absent: tuple[str, ...] = ()
    also: tuple[Workload, ...] = field(default=(), hash=False)

    @property
    def unusual_keys(self) -> list[str]:
        """Those that are not known to say what a workload is."""
        return [key for key, _ in self.labels if key not in (*_IDENTITY, JOB_NAME)]

    def matches(self, labels: Labels) -> bool:
        """Whether it selects a pod."""
        return (
            all(labels.get(key) == value for key, value in self.labels)
            and all(key in labels for key in self.present)
            and not any(key in labels for key in self.absent)
        )


class Selectors:
    """`variants` has the stable labels of each workload's pods. A namespace may have thousands."""

    def __init__(self, variants: Mapping[Workload, Sequence[Labels]]) -> None:
        self._labels: dict[Workload, list[Labels]] = {}
        # By namespace, and by namespace and label.
        self._having: defaultdict[tuple[str, ...], dict[Workload, None]] = defaultdict(dict)
        for each, listed in sorted(variants.items()):
            # The value differs for each run, but the label is always there.
            added = {JOB_NAME: ""} if each.controller.endswith("Job") else {}
            self._labels[each] = [added | dict(labels) for labels in listed]
            for label in ((), *(label for labels in listed for label in labels.items())):
                self._having[each.namespace, *label][each] = None
        self._matched = cache(self._match)
        self._known: dict[Workload, Selector] = {}

    def of(self, workload: Workload) -> Selector:
        """The fewest labels that tell a workload from the others of its namespace."""
        if workload not in self._known:
            self._known[workload] = self._choose(workload)
        return self._known[workload]

    def _match(self, namespace: str, selector: Selector) -> list[Workload]:
        near = min((self._having[namespace, *each] for each in ((), *selector.labels)), key=len)
        return [each for each in near if any(map(selector.matches, self._labels[each]))]

    def _choose(self, workload: Workload) -> Selector:
        own, matched = self._labels[workload], partial(self._matched, workload.namespace)

        def narrowed(chosen: Selector, narrower: Selector) -> Selector:
            return narrower if len(matched(narrower)) < len(matched(chosen)) else chosen

        common = {k: v for k, v in own[0].items() if all(each.get(k) == v for each in own)}
        lasting = [k for k, v in sorted(common.items()) if _is_lasting(k, v, workload.name)]
        chosen = Selector(_pairs(common, [key for key in _IDENTITY if key in common] or lasting))
        if not all(JOB_NAME in each for each in own):
            is_never_a_job = not any(JOB_NAME in each for each in own)
            chosen = narrowed(chosen, replace(chosen, absent=(JOB_NAME,) * is_never_a_job))
        elif len(matched(chosen)) > 1 or not chosen.labels:
            chosen = replace(chosen, present=(JOB_NAME,))
        for key in lasting:
            added = _pairs(common, [*dict(chosen.labels), key])
            chosen = narrowed(chosen, replace(chosen, labels=added))
        if not chosen.labels:
            # Without a label of its own, a workload is what the others are not.
            had = {key for each in own for key in each}
            others = (labels for other in matched(chosen) for labels in self._labels[other])
            lacking = filter(None, (_first_key(labels, had) for labels in others))
            chosen = replace(chosen, absent=tuple(sorted({*chosen.absent, *lacking})))
        return replace(chosen, also=tuple(each for each in matched(chosen) if each != workload))


def _is_lasting(key: str, value: str, workload: str) -> bool:
    """Istio's workload reviews-v2 keeps `version: v2`, because that is a part of its name."""
    if key == JOB_NAME or _RELEASE_KEY.search(key) or _PASSING_VALUE.fullmatch(value):
        return bool(value) and f"-{value}-" in f"-{workload}-"
    return True


def _pairs(labels: Labels, keys: Iterable[str]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted({(key, labels[key]) for key in keys}))


def _first_key(labels: Labels, without: set[str]) -> str:
    keys = (*(key for key in _IDENTITY if key in labels), *sorted(labels))
    return next((key for key in keys if key not in without), "")
