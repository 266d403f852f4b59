"""Translates metrics of Prometheus to those of OpenTelemetry."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from itertools import pairwise

from opentelemetry.sdk.metrics.export import (
    AggregationTemporality,
    Gauge,
    Histogram,
    HistogramDataPoint,
    Metric,
    NumberDataPoint,
    Sum,
)
from prometheus_client import Metric as Family
from prometheus_client.samples import Sample

_CUMULATIVE = AggregationTemporality.CUMULATIVE


def translated(families: Iterable[Family], began_ns: int, now_ns: int) -> Iterator[Metric]:
    """The metrics with the names of their samples. `began_ns`: when the counters were zero."""
    for family in families:
        by_name: dict[str, list[Sample]] = {}
        for sample in family.samples:
            by_name.setdefault(sample.name, []).append(sample)
        if family.type == "histogram":
            points = list(_histograms(family.name, by_name, began_ns, now_ns))
            data = Histogram(points, _CUMULATIVE)
            yield Metric(family.name, family.documentation, "", data)
            continue
        for name, samples in by_name.items():
            numbers = [NumberDataPoint(s.labels, began_ns, now_ns, s.value) for s in samples]
            is_counter = family.type == "counter"
            yield Metric(
                name,
                family.documentation,
                "",
                Sum(numbers, _CUMULATIVE, is_monotonic=True) if is_counter else Gauge(numbers),
            )


def _histograms(
    name: str, samples: dict[str, list[Sample]], began_ns: int, now_ns: int
) -> Iterator[HistogramDataPoint]:
    """One for each combination of labels. Prometheus counts all smaller values in each bucket."""
    for total in samples.get(f"{name}_sum", ()):
        buckets = sorted(
            (float(sample.labels["le"]), int(sample.value))
            for sample in samples[f"{name}_bucket"]
            if {**sample.labels, "le": ""} == {**total.labels, "le": ""}
        )
        counts = [after - before for (_, before), (_, after) in pairwise([(0.0, 0), *buckets])]
        yield HistogramDataPoint(
            total.labels,
            began_ns,
            now_ns,
            count=sum(counts),
            sum=total.value,
            bucket_counts=counts,
            explicit_bounds=[bound for bound, _ in buckets if bound < math.inf],
            # Prometheus does not know them, and OTLP does not need them.
            min=None,
            max=None,
        )
