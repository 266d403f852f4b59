"""Metrics for Prometheus, with Weave Net's names where it had one.

This module imports `prometheus_client`, so import it only for a scrape.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import product
from typing import get_args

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
from weave_router.features.limits.crowding import Crowding
from weave_router.node.problems import Kind
from weave_router.router import Router

Family = GaugeMetricFamily | CounterMetricFamily


class RouterCollector(Collector):
    """Reads the router at each scrape and stores nothing."""

    def __init__(self, router: Router, crowding: Crowding) -> None:
        self._router = router
        self._crowding = crowding

    def collect(self) -> Iterator[Family]:
        """All metric families, each complete."""
        router, node = self._router, self._router.node
        paths = node.peer_paths()
        yield self._connections(paths)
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
        kinds = Counter(problem.kind for problem in node.problems)
        for kind in get_args(Kind):
            problems.add_metric([kind], kinds[kind])
        yield problems
        dropped = CounterMetricFamily(
            "weave_router_dropped_packets",
            "Packets of pods and hosts that the guard dropped, as of the previous scrape.",
            labels=["reason"],
        )
        for reason, packets in router.drops.latest().items():
            dropped.add_metric([reason], packets)
        yield dropped
        yield _gauge(
            "weave_router_refused_memberships",
            "Memberships in multicast groups that are past a limit.",
            router.multicast.refused,
        )
        yield from self._fast_path()
        yield from self._egress()
        for name, text, value in (
            (
                "weave_router_ended_connections",
                "Live connections that were ended because a pod had too many.",
                self._crowding.ended,
            ),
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

    def _fast_path(self) -> Iterator[Family]:
        """As of the last look at the programs, which is about a minute old at most."""
        found = self._router.node.fast_path.found
        counters = found.counters
        state = GaugeMetricFamily(
            "weave_router_fast_path",
            "1: known connections bypass the firewall. 0: they do not, for this reason.",
            labels=["reason"],
        )
        state.add_metric([found.reason], not found.reason)
        yield state
        yield _gauge(
            "weave_router_fast_path_left_alone",
            "Devices without the fast path. `weave fastpath status` gives the reasons.",
            len(found.left_alone),
        )
        yield CounterMetricFamily(
            "weave_router_fast_path_learned",
            "Connections that were stored or renewed.",
            value=counters.learned,
        )
        checked = CounterMetricFamily(
            "weave_router_fast_path_checked_packets",
            "Packets on the normal path, because their connection was too old or unknown.",
            labels=["reason"],
        )
        for reason in ("stale", "missed"):
            checked.add_metric([reason], getattr(counters, reason))
        yield checked
        packets = CounterMetricFamily(
            "weave_router_fast_path_packets",
            "Packets of known connections that bypassed the firewall.",
            labels=["way"],
        )
        for way in ("sent", "received", "local"):
            packets.add_metric([way], getattr(counters, way))
        yield packets

    def _egress(self) -> Iterator[Family]:
        if (egress := self._router.egress) and (entries := egress.report.entries):
            family = GaugeMetricFamily(
                "weave_router_egress_without_gateway",
                "Pods of this node that cannot leave the cluster for lack of an egress gateway.",
                labels=["selector", "family"],
            )
            counts: dict[tuple[str, str], int] = {}
            for (number, version), pods in egress.report.stranded():
                labels = entries[number].selector, f"ipv{version}"
                counts[labels] = max(pods, counts.get(labels, 0))
            for labels, pods in counts.items():
                family.add_metric(labels, pods)
            yield family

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
