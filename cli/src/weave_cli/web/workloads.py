"""Finds pods for which the same policies apply, and asks which of them may talk to each other."""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from weave_cli.web.model import Pod
from weave_cli.web.source import Source
from weave_client import ServiceError

OUTSIDE = "outside"
# More rows and columns fit on no screen, and npc answers a question in about a millisecond.
MAX_SIDE = 16
_TEMPLATE = "pod-template-hash"
# Kubernetes adds these labels. They differ between the pods or the versions of one workload.
_IGNORED = (
    "apps.kubernetes.io/pod-index",
    "controller-revision-hash",
    "pod-template-generation",
    _TEMPLATE,
    "statefulset.kubernetes.io/pod-name",
)


@dataclass(frozen=True, slots=True)
class Workload:
    """Pods of one namespace with equal labels, so policies do not distinguish them."""

    # "shop/web".
    name: str
    pods: int
    # Any of the pods.
    example: str


@dataclass(frozen=True, slots=True)
class Cell:
    """What the policies say about one connection. None: npc does not know."""

    is_allowed: bool | None
    reasons: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Matrix:
    """The allowed connections: one row for each source, one cell for each destination."""

    sources: tuple[Workload, ...]
    destinations: tuple[Workload, ...]
    rows: tuple[tuple[Cell, ...], ...]
    left_out: int
    # Of all pods, also of those that are not shown.
    namespaces: tuple[str, ...]


def workloads(pods: Iterable[Pod]) -> list[Workload]:
    """The workloads, sorted by name."""
    groups: dict[tuple[str, frozenset[tuple[str, str]]], list[Pod]] = defaultdict(list)
    for pod in pods:
        namespace = pod.name.partition("/")[0]
        labels = frozenset(each for each in pod.labels.items() if each[0] not in _IGNORED)
        groups[namespace, labels].append(pod)
    return sorted(map(_workload, groups.values()), key=lambda workload: workload.name)


async def matrix(source: Source, port: int, namespaces: Sequence[str]) -> Matrix:
    """Asks npc for each pair. `namespaces`: those of the pods; none means all."""
    by_namespace = defaultdict(list)
    for pod in source.pods():
        namespace, slash, _ = pod.name.partition("/")
        if slash:
            by_namespace[namespace].append(pod)
    chosen = namespaces or by_namespace
    found = workloads(pod for each in chosen for pod in by_namespace.get(each, ()))
    shown = (*found[:MAX_SIDE], Workload(OUTSIDE, 0, OUTSIDE))

    async def cell(one: Workload, other: Workload) -> Cell:
        if one.example == other.example == OUTSIDE:
            return Cell(None, ())
        try:
            verdict = await source.verdict(one.example, other.example, port)
        except ServiceError as error:
            return Cell(None, (str(error),))
        return Cell(verdict.is_allowed, tuple(each.reason for each in verdict.decisions))

    rows = [tuple(await asyncio.gather(*(cell(one, other) for other in shown))) for one in shown]
    left_out = max(0, len(found) - MAX_SIDE)
    return Matrix(shown, shown, tuple(rows), left_out, tuple(sorted(by_namespace)))


def _workload(pods: Sequence[Pod]) -> Workload:
    """The pods web-5d8f-x2x9p and web-5d8f-k8s7q make the workload web."""
    names = [pod.name for pod in pods]
    parts = zip(*(name.split("-") for name in names), strict=False)
    common = "-".join(each[0] for each in itertools.takewhile(lambda p: len(set(p)) == 1, parts))
    # With one template, or only one pod, its hash is common to all names.
    # The source names pods of this node first, and `weave why` needs one of them.
    example = pods[0]
    stem, found, _ = example.name.rpartition(f"-{example.labels.get(_TEMPLATE)}-")
    return Workload(stem if found else common or example.name, len(pods), example.name)
