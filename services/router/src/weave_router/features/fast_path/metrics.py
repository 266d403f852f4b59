"""The metrics of the fast path. Only a scrape imports this module."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from weave_router.features.fast_path.core.flow_cache import Found


def collect(found: Found) -> Iterator[Metric]:
    """As of the last reading of the programs, which is about a minute old at most."""
    counters = found.counters
    state = GaugeMetricFamily(
        "weave_router_fast_path",
        "1: known connections bypass the firewall. 0: they do not, for this reason.",
        labels=["reason"],
    )
    state.add_metric([found.reason], not found.reason)
    yield state
    yield GaugeMetricFamily(
        "weave_router_fast_path_left_alone",
        "Devices without the fast path. `weave fastpath status` gives the reasons.",
        value=len(found.left_alone),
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
    leased = CounterMetricFamily(
        "weave_router_fast_path_leased_packets",
        "Packets that passed the firewall, but bypassed it as tunnel packets.",
        labels=["way"],
    )
    leased.add_metric(["sent"], counters.wrapped)
    leased.add_metric(["received"], counters.unwrapped)
    yield leased
