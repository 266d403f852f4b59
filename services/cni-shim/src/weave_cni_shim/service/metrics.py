"""Metrics for Prometheus. Import this module only for a scrape."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.requests.counters import Counters


class CniCollector(Collector):
    """Reads the service at each scrape and stores nothing."""

    def __init__(self, counters: Counters, readiness: Readiness, spool: Spool) -> None:
        self._counters = counters
        self._readiness = readiness
        self._spool = spool

    def collect(self) -> Iterator[Metric]:
        """All families of metrics."""
        requests = CounterMetricFamily(
            "weave_cni_requests",
            "Requests of container runtimes, by command and result (`ok` or `failed`).",
            labels=["command", "result"],
        )
        for command, is_success, count in self._counters:
            requests.add_metric([command, "ok" if is_success else "failed"], count)
        yield requests
        yield self._counters.add_latency.family(
            "weave_cni_add_seconds", "Time of successful ADDs in cni-shim."
        )
        can_add = not self._readiness.last and not self._readiness.shortage
        yield GaugeMetricFamily(
            "weave_cni_ready", "1 while pods can be added.", value=float(can_add)
        )
        yield GaugeMetricFamily(
            "weave_cni_stored_dels", "DELs that wait to be repeated.", value=len(self._spool)
        )
