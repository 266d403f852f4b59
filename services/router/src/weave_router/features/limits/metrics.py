"""The metrics of the limits. Only a scrape imports this module."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily


def collect(drops: Mapping[str, int]) -> Iterator[Metric]:
    """`drops`: packets by reason."""
    dropped = CounterMetricFamily(
        "weave_router_dropped_packets",
        "Packets of pods and hosts that the guard dropped, as of the previous scrape.",
        labels=["reason"],
    )
    for reason, packets in drops.items():
        dropped.add_metric([reason], packets)
    yield dropped
