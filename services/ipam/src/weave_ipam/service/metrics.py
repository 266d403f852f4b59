"""Metrics for Prometheus, with the names of Weave Net where it had them. The first scrape
imports this module.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from weave_ipam.core.values.results import Status
from weave_runtime.metrics.latency import Latency

if TYPE_CHECKING:
    from prometheus_client.metrics_core import Metric
    from prometheus_client.registry import Collector


def collector(status: Callable[[], Status | None], latency: Latency) -> Collector:
    """The metrics of ipam. Each scrape asks for the `status`."""
    from prometheus_client.registry import Collector

    class IpamCollector(Collector):
        """Reads the status."""

        def collect(self) -> Iterable[Metric]:
            """All families of metrics."""
            return _collect(status(), latency)

    return IpamCollector()


def _collect(status: Status | None, latency: Latency) -> Iterable[Metric]:
    from prometheus_client.core import GaugeMetricFamily

    families = status.families if status else ()
    ips = GaugeMetricFamily("weave_ips", "Number of IP addresses.", labels=["family", "state"])
    space = GaugeMetricFamily(
        "weave_max_ips", "Size of the IP address space used by IPAM.", labels=["family"]
    )
    for family in families:
        name = f"ipv{family.universe.family}"
        ips.add_metric([name, "local-used"], family.active)
        ips.add_metric([name, "local-free"], family.usable)
        ips.add_metric([name, "local-quarantined"], family.quarantined)
        ips.add_metric([name, "local-conflicting"], len(family.conflicting))
        space.add_metric([name], family.universe.size)
    yield ips
    yield space

    def gauge(name: str, text: str, value: float) -> Metric:
        return GaugeMetricFamily(name, text, value=value)

    unreachable = {
        family.universe: [
            share for share in family.shares if not share.reachable and share.addresses
        ]
        for family in families
    }
    yield gauge(
        "weave_ipam_unreachable_count",
        "Number of peers owning IP addresses which are unreachable.",
        float(len({share.peer for shares in unreachable.values() for share in shares})),
    )
    yield gauge(
        "weave_ipam_unreachable_percentage",
        "Percentage of IP addresses owned by unreachable peers, in the most affected family.",
        max(
            (
                100.0 * sum(share.addresses for share in shares) / universe.size
                for universe, shares in unreachable.items()
            ),
            default=0.0,
        ),
    )
    yield gauge(
        "weave_ipam_pending_allocates",
        "Number of pending allocates.",
        float(sum(family.pending_allocates for family in families)),
    )
    yield gauge(
        "weave_ipam_pending_claims",
        "Number of pending claims.",
        float(sum(family.pending_claims for family in families)),
    )
    yield latency.family(
        "weave_ipam_allocation_seconds", "Time from a call of Allocate to its answer."
    )
