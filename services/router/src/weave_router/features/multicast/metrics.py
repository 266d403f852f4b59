"""The metrics of multicast. Only a scrape imports this module."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily


def collect(refused: int) -> Iterator[Metric]:
    """Also while multicast is off."""
    yield GaugeMetricFamily(
        "weave_router_refused_memberships",
        "Memberships in multicast groups that are past a limit.",
        value=refused,
    )
