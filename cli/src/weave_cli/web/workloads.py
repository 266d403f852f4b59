"""Finds the workloads of a cluster, and says which of them may talk to each other."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import batched, product

from weave_cli.web.model import Pod
from weave_cli.web.source import Source
from weave_cli.web.verdicts import OUTSIDE, Cell, Judge
from weave_model.workloads import workload_of

# More rows and columns fit on no screen.
MAX_SIDE = 16


@dataclass(frozen=True, slots=True)
class Matrix:
    """The allowed connections: one row for each source, one cell for each destination."""

    sources: tuple[str, ...]
    destinations: tuple[str, ...]
    rows: tuple[tuple[Cell, ...], ...]
    # The first and the last workload of each page of rows or columns.
    pages: tuple[tuple[str, str], ...]
    # Of all pods, also of those that are not shown.
    namespaces: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Examination:
    """What `weave why` prints about two ends. `cell` is there if both are pods or workloads."""

    cell: Cell | None
    source: str
    destination: str
    why: str


def workloads(pods: Iterable[Pod]) -> dict[str, list[Pod]]:
    """The pods of each workload, sorted by the names that the map shows, such as "shop/web"."""
    found = defaultdict(list)
    for pod in pods:
        namespace, slash, name = pod.name.partition("/")
        if slash:
            found[str(workload_of(namespace, name, pod.labels))].append(pod)
    return dict(sorted(found.items()))


async def matrix(
    source: Source, port: int, namespaces: Sequence[str], row_page: int = 0, column_page: int = 0
) -> Matrix:
    """Judges one page of sources against one of destinations. No `namespaces` means all."""
    pods = workloads(source.pods())
    known = {name: name.partition("/")[0] for name in pods}
    pages = list(
        batched(
            (e for e in pods if not namespaces or known[e] in namespaces), MAX_SIDE, strict=False
        )
    )
    sources, destinations = (
        (*(pages[min(page, len(pages) - 1)] if pages else ()), OUTSIDE.name)
        for page in (row_page, column_page)
    )
    pods[OUTSIDE.name] = [OUTSIDE]
    judge, cells = Judge(source, port), {}
    # The questions may not last for all cells, so the small workloads come first.
    pairs = sorted(product(sources, destinations), key=lambda e: len(pods[e[0]]) * len(pods[e[1]]))
    for one, other in pairs:
        cells[one, other] = await judge.cell(pods[one], pods[other])
    return Matrix(
        sources,
        destinations,
        rows=tuple(tuple(cells[one, other] for other in destinations) for one in sources),
        pages=tuple((page[0], page[-1]) for page in pages),
        namespaces=tuple(sorted(set(known.values()))),
    )


async def examine(
    source: Source, one: str, other: str, port: int, nodes: Collection[str] = ()
) -> Examination:
    """Takes workloads beside the words of `weave why`, and prefers a pair of pods that is denied.

    A workload needs no namespace if no other one, and none of the `nodes`, has its name.
    """
    known = workloads(source.pods())

    def pods_of(word: str) -> list[Pod]:
        if word == OUTSIDE.name:
            return [OUTSIDE]
        named = [pods for name, pods in known.items() if word in (name, name.partition("/")[2])]
        if len(named) == 1 and word not in nodes:
            return named[0]
        return [pod for pods in known.values() for pod in pods if pod.name == word]

    ones, others = pods_of(one), pods_of(other)
    cell = None
    if ones and others:
        cell = await Judge(source, port).cell(ones, others)
    if cell and cell.examples:
        one, other = cell.examples[0].source, cell.examples[0].destination
    else:
        one, other = ones[0].name if ones else one, others[-1].name if others else other
    return Examination(cell, one, other, await source.why(one, other, port))
