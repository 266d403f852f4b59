"""Current faults of the data path: one list for status, readiness, metrics and the log.

Each check has its own source name and reports all faults that it finds at each run:

    node.problems.tell("routes", [Problem("route-overlap", "route ... overlaps ...")])
    node.problems.tell("routes", [])    # no fault any more
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Literal, NewType

from weave_runtime.tasks.retried import Retried

# The metrics show each kind at all times, so that a query finds it before the first fault.
Kind = Literal[
    "address-claimed-twice",
    "address-missing",
    "cluster-range",
    "forward-blocked",
    "kernel-refused",
    "leftover",
    "mesh-blocked",
    "name-server-hidden",
    "network-manager",
    "not-encrypted",
    "not-probed",
    "outside-blocked",
    "pod-outside-range",
    "pod-without-network",
    "policies-missing",
    "port-blocked",
    "ports-not-tried",
    "probes-blocked",
    "reverse-path-filter",
    "route-overlap",
    "rule-first",
    "service-overlap",
    "tunnel-blocked",
    "tunnel-silent",
    "tunnel-source",
    "unchecked",
    "weave-net",
]
# A kind that a feature declares in its `remedies`.
FeatureKind = NewType("FeatureKind", str)

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Problem:
    """`kind` is a fixed word for programs and metrics. `text` is one sentence for people."""

    kind: Kind | FeatureKind
    text: str
    # It affects packets of all pods of this node, so the node is not ready.
    stops_pods: bool = False
    # What to do, with a capital letter. Empty: the remedy of its kind.
    remedy: str = ""


class Problems:
    """The current problems of a node. Belongs to the event loop."""

    def __init__(self) -> None:
        self._by_source: dict[str, tuple[Problem, ...]] = {}

    def __iter__(self) -> Iterator[Problem]:
        """Problems that stop pods come first."""
        found = (problem for problems in self._by_source.values() for problem in problems)
        return iter(sorted(found, key=lambda problem: not problem.stops_pods))

    def tell(self, source: str, problems: Iterable[Problem]) -> None:
        """Replaces the problems of this source. Each change is logged."""
        before, now = self._by_source.get(source, ()), tuple(problems)
        self._by_source[source] = now
        texts = {problem.text for problem in now}
        for problem in before:
            if problem.text not in texts:
                log.info("solved: %s", problem.text)
        known = {problem.text for problem in before}
        for problem in now:
            if problem.text not in known:
                log.warning("%s", problem.text)

    def self_check(self, purpose: str) -> Retried:
        """A check whose own failure is a problem. It says nothing about the packets of pods."""
        return Retried(
            purpose, lambda text: self.tell(purpose, [Problem("unchecked", text)] if text else [])
        )

    def stopping(self) -> str:
        """The reason why packets of pods do not pass. Empty: they pass."""
        return next((problem.text for problem in self if problem.stops_pods), "")
