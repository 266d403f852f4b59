"""The workloads that get policies. All runs of a Job, and all revisions of a service, are one.

The record has a workload for each of them, because a node knows only names and labels.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import takewhile

from weave_cli.policies.record.facts import Facts, Labels, Port, Running, Service
from weave_cli.policies.record.joining import Joined, workload
from weave_cli.policies.suggest.selectors import (
    IDENTITY,
    Index,
    Selector,
    Selectors,
    common_labels,
    is_lasting,
)
from weave_client import Party
from weave_model.workloads import JOB_NAME, Workload
from weave_policy.facts import NamedPort, Pod, PodKey, Protocol
from weave_policy.policy import PodGroup

NAMESPACE_NAME = "kubernetes.io/metadata.name"
SERVICE_LB = "svccontroller.k3s.cattle.io/svcname"
# These name the whole. The other labels of such pods have a revision or a UID.
_OWNERS = (
    ("serving.knative.dev/service",),
    (SERVICE_LB, "svccontroller.k3s.cattle.io/svcnamespace"),
)
_RUN_KEY = re.compile(
    r"(?i).*((run|job|build|app|execution)[-_]?(id|number|selector)|(task|pipeline)run(uid)?"
    r"|try_number|map_index|execution_date|airflow-worker|instancename|/workflow|/completed)"
)
# A word of a name that has a digit, but not the first word.
_NUMBERED = re.compile(r"[-.][a-z]*\d[a-z0-9]*")

_Variants = Mapping[Workload, Sequence[Labels]]


class Workloads:
    """Those with a pod or a recorded connection, and the `added` ones."""

    def __init__(self, joined: Joined, facts: Facts, added: _Variants | None = None) -> None:
        self._facts = facts
        # The pod CIDRs, and the labels of each namespace for which a method has returned a pod.
        self.ranges = sorted(joined.pod_ranges)
        self.namespaces: dict[str, Labels] = {}
        # By address. Only `policy allow` knows them.
        self.node_labels: dict[str, Labels] = {}
        self.pods, self.present = cache(self._next), cache(self._present)
        self.services = cache(self._behind)
        running = {name: each.labels for name, each in facts.running.items()}
        variants = {**(added or {}), **joined.labels, **running}
        self._whole: dict[Workload, Workload] = {}
        self._labels: dict[Workload, list[Labels]] = {}
        self.running: dict[Workload, Running] = {}
        for whole, parts, listed in _wholes(variants):
            self._whole |= dict.fromkeys(parts, whole)
            # The value differs for each run, but the label is always there.
            job = {JOB_NAME: ""} if whole.controller.endswith("Job") else {}
            self._labels[whole] = [job | dict(labels) for labels in listed]
            if pods := [facts.running[each] for each in parts if each in running]:
                self.running[whole] = _together(pods)
        self.selectors = Selectors(self._labels)
        # A selector for such a pod would match future workloads.
        self.nameless = {
            name
            for name, listed in self._labels.items()
            if name.controller == "Pod" and name not in self.running and not any(listed)
        }
        self._services = Index[int]()
        for at, service in enumerate(facts.services):
            if service.selector:
                wanted = Selector(tuple(sorted(service.selector.items())))
                self._services.add(PodGroup(service.namespace, wanted.parsed), at)

    def __iter__(self) -> Iterator[Workload]:
        return iter(sorted(self._labels.keys() - self.nameless))

    def of(self, party: Party) -> Workload:
        """That of an end of a link."""
        return self._whole.get(part := workload(party), part)

    def is_part(self, name: Workload) -> bool:
        """Whether it is one of them, or a run or revision of one."""
        return name in self._whole

    def _next(self, name: Workload) -> list[Pod]:
        """Its next pods, which have only the stable labels. An unknown workload's has none."""
        return self._pods(name, self._labels.get(name, [{}]))

    def _present(self, name: Workload) -> list[Pod]:
        """One of each kind of its running pods, with all labels. Without any, its next pods."""
        listed = self.running[name].pods if name in self.running else ()
        kinds = {frozenset(each.items()): each for each in listed}
        return self._pods(name, kinds.values()) or self.pods(name)

    def _pods(self, name: Workload, variants: Iterable[Labels]) -> list[Pod]:
        labels = self._facts.namespaces.get(name.namespace, {})
        self.namespaces[name.namespace] = {NAMESPACE_NAME: name.namespace, **labels}
        named = self.named_ports(name).items()
        ports = tuple(NamedPort(key, Protocol(kind), number) for key, (kind, number) in named)
        return [Pod(PodKey(name.namespace, name.name), each, ports=ports) for each in variants]

    def _behind(self, name: Workload) -> list[tuple[Service, dict[Port, int]]]:
        """The Services that lead to its running pods, each as `Service.ports_of` has it."""
        running = self.running.get(name, Running())
        found = self._services.find(self.present(name), self.namespaces)
        services = (self._facts.services[at] for at in found)
        return [(each, ports) for each in services if (ports := each.ports_of(name, running))]

    def named_ports(self, name: Workload) -> Mapping[str, Port]:
        """Those of its running pods."""
        return self.running[name].named_ports if name in self.running else {}


def _wholes(variants: _Variants) -> Iterator[tuple[Workload, list[Workload], Sequence[Labels]]]:
    """Each with its parts, and the labels of its next pods."""
    runs: defaultdict[tuple[object, ...], dict[Workload, Labels]] = defaultdict(dict)
    for name, listed in sorted(variants.items()):
        common = common_labels(listed)
        if keys := next((each for each in _OWNERS if common.keys() >= {*each}), None):
            owner = {key: common[key] for key in keys}
            runs[name.namespace, name.controller, owner[keys[0]], *owner.items()][name] = owner
        elif name.controller in ("Job", "Pod"):
            kept = _without_run(name, common)
            identity = [(key, kept[key]) for key in IDENTITY if key in kept]
            # Pods of operators often have none of those labels, and differ in others.
            stem = _stem(name.name) if identity or name.controller == "Job" else name.name
            runs[name.namespace, name.controller, stem, *identity][name] = kept
        else:
            yield name, [name], listed
    # What only the name of a run tells apart is one workload.
    alike: defaultdict[tuple[object, ...], dict[Workload, Labels]] = defaultdict(dict)
    for key, parts in runs.items():
        shared = _lasting(common_labels(list(parts.values())))
        alike[(*key[:2], shared) if shared else key] |= parts
    taken = {*variants}
    for parts in alike.values():
        first, labels = min(parts), common_labels(list(parts.values()))
        columns = zip(*(_stem(each.name).split("-") for each in parts), strict=False)
        start = "-".join(same[0] for same in takewhile(lambda same: len({*same}) == 1, columns))
        owned = next((labels[keys[0]] for keys in _OWNERS[:1] if keys[0] in labels), "")
        whole = first._replace(name=owned or start or _stem(first.name))
        is_plain = first.controller == "Pod" and len(parts) == 1 and not _is_run(variants[first])
        if is_plain or (whole in taken and whole not in parts):
            whole = first
        taken.add(whole)
        yield whole, list(parts), variants[first] if is_plain else [labels]


def _stem(name: str) -> str:
    """`pg-join` for `pg-2-join`."""
    return _NUMBERED.sub("", name)


def _is_run(variants: Sequence[Labels]) -> bool:
    return any(_RUN_KEY.fullmatch(key) for labels in variants for key in labels)


def _without_run(name: Workload, labels: Labels) -> dict[str, str]:
    is_numbered = name.controller == "Job" and _stem(name.name) != name.name
    return {
        key: value
        for key, value in labels.items()
        if not _RUN_KEY.fullmatch(key) and not (is_numbered and name.name in value)
    }


def _lasting(labels: Labels) -> frozenset[tuple[str, str]]:
    return frozenset(label for label in labels.items() if is_lasting(*label, ""))


def _together(parts: Sequence[Running]) -> Running:
    probed = [each.probed for each in parts if each.probed is not None]
    return Running(
        [labels for each in parts for labels in each.labels],
        {name: port for each in parts for name, port in each.named_ports.items()},
        set[int]().union(*probed) if probed else None,
        {port for each in parts for port in each.host_ports},
        [labels for each in parts for labels in each.pods],
    )
