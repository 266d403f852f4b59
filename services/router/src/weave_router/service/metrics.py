"""Metrics for Prometheus, with Weave Net's names where it had one.

This module imports `prometheus_client`, so import it only for a scrape.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import product

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from weave_model.peer import PeerName
from weave_router.core.attach.attachments import Phase
from weave_router.core.encryption import Mode
from weave_router.core.planner.peer_path import (
    PathKind,
    PathState,
    PeerPath,
)
from weave_router.router import Router
from weave_router.service.problem_list import remedies

Family = GaugeMetricFamily | CounterMetricFamily


class RouterCollector(Collector):
    """Reads the router at each scrape and stores nothing."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def collect(self) -> Iterator[Metric]:
        """All metric families, each complete."""
        router, node = self._router, self._router.node
        paths = node.peer_paths()
        yield self._connections(paths)
        yield self._relayed(paths)
        yield self._unencrypted(paths)
        yield _gauge(
            "weave_trusted_peers",
            "Peers that get unencrypted packets of pods, because they are in a trusted subnet.",
            sum(path.health.is_trusted for path in paths.values()),
        )
        narrow = sum(path.health.is_narrowed for path in paths.values())
        yield _gauge("weave_paths_narrowed", "Paths that carry less than both ends allow.", narrow)
        attachments = GaugeMetricFamily(
            "weave_attachments", "Interfaces of pods by state.", labels=["state"]
        )
        phases = Counter(record.phase for record in node.attachments)
        attachments.add_metric(["active"], phases[Phase.ACTIVE])
        attachments.add_metric(["prepared"], phases.total() - phases[Phase.ACTIVE])
        yield attachments
        loop = router.reconciler
        yield _gauge(
            "weave_router_ready", "1: a new pod would have a network.", not router.not_ready()
        )
        yield _gauge(
            "weave_router_refused_operations",
            "Changes that the kernel refuses now.",
            len(loop.refusals.texts),
        )
        yield _gauge(
            "weave_router_drift",
            "Changes of other programs in the kernel that are not repaired.",
            sum(not entry.repaired for entry in node.data_path.drift.entries),
        )
        problems = GaugeMetricFamily(
            "weave_router_problems", "Current faults of the data path.", labels=["kind"]
        )
        kinds = Counter[str](problem.kind for problem in node.problems)
        for kind in sorted(remedies(node.features)):
            problems.add_metric([kind], kinds[kind])
        yield problems
        for feature in node.features:
            yield from feature.metrics()
        for name, text, value in (
            (
                "weave_router_repairs",
                "Changes of other programs that were repaired.",
                node.data_path.drift.repairs,
            ),
            ("weave_router_rounds", "Comparisons of kernel and plan.", loop.rounds),
            (
                "weave_path_changes",
                "How often a path to a peer was replaced.",
                router.driver.report.changes,
            ),
        ):
            yield CounterMetricFamily(name, text, value=value)

    def _relayed(self, paths: Mapping[PeerName, PeerPath]) -> Family:
        family = GaugeMetricFamily(
            "weave_paths_relayed",
            "Paths through a relay: because both nodes are behind NAT, or because of a fault.",
            labels=["reason"],
        )
        relayed = [path.is_nat_relay for path in paths.values() if path.kind is PathKind.RELAY]
        family.add_metric(["nat"], relayed.count(True))
        family.add_metric(["fault"], relayed.count(False))
        return family

    def _unencrypted(self, paths: Mapping[PeerName, PeerPath]) -> Family:
        """Only peers with a fault have a series, so a healthy cluster of any size has none."""
        family = GaugeMetricFamily(
            "weave_unencrypted_peer",
            "1: no encrypted packets pass to this peer, although encryption is not off.",
            labels=["peer", "reason"],
        )
        node = self._router.node
        for peer, path in paths.items():
            if reason := path.health.not_encrypted:
                family.add_metric([node.mesh.title(peer), reason.name.lower()], 1)
        return family

    def _connections(self, paths: Mapping[PeerName, PeerPath]) -> Family:
        """Peers by state and path, like the overlay connections of Weave Net."""
        family = GaugeMetricFamily(
            "weave_connections",
            "Peers by state of the data path to them, and whether packets of pods are encrypted.",
            labels=["state", "type", "encryption"],
        )
        node = self._router.node
        counts = Counter((p.health.state, p.kind, p.health.is_encrypted) for p in paths.values())
        is_off = node.paths.snapshot().mode is Mode.OFF
        words = {False: ""} if is_off else {False: "", True: "yes"}
        for state, kind, (is_encrypted, word) in product(PathState, PathKind, words.items()):
            family.add_metric([state.value, kind.value, word], counts[state, kind, is_encrypted])
        return family


def _gauge(name: str, text: str, value: float) -> Family:
    return GaugeMetricFamily(name, text, value=value)
