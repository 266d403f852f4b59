"""Records the spans of a test."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.util._once import Once

from weave_runtime.observability import telemetry


@contextmanager
def recorded_spans(service: str) -> Iterator[InMemorySpanExporter]:
    """Turns traces on. `force_flush` of the provider completes the list."""
    exporter = InMemorySpanExporter()
    stop = telemetry.start(exporter, Resource({"service.name": service}))
    try:
        yield exporter
    finally:
        stop()
        # OpenTelemetry has no function for this.
        trace._TRACER_PROVIDER = None  # noqa: SLF001
        trace._TRACER_PROVIDER_SET_ONCE = Once()  # noqa: SLF001
