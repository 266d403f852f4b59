"""The metrics of egress. Only a scrape imports this module."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from weave_router.features.egress.report import Report


def collect(report: Report) -> Iterator[Metric]:
    """Nothing without entries."""
    if entries := report.entries:
        family = GaugeMetricFamily(
            "weave_router_egress_without_gateway",
            "Pods of this node that cannot leave the cluster for lack of an egress gateway.",
            labels=["selector", "family"],
        )
        counts: dict[tuple[str, str], int] = {}
        for (number, version), pods in report.stranded():
            labels = entries[number].selector, f"ipv{version}"
            counts[labels] = max(pods, counts.get(labels, 0))
        for labels, pods in counts.items():
            family.add_metric(labels, pods)
        yield family
