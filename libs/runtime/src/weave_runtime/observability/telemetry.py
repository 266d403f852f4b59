"""Traces with OpenTelemetry. They are off unless `exports` turns them on.

Without a collector, OpenTelemetry is not imported and needs no memory. The parent of a span is
passed on as W3C `traceparent` text: in gRPC metadata between services, and in TRACEPARENT from a
CNI runtime. Streams are not traced, because watches last as long as their services.
"""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import grpc

from weave_runtime.observability import otlp_variables

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace.export import SpanExporter

METADATA_KEY = "traceparent"
_TRACEPARENT = re.compile(r"00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})")
# A service also has to stop when the collector does not answer. Data not sent by then is lost.
EXPORT_TIMEOUT_S = 1


_OFF = contextlib.nullcontext()


class Tracer:
    """Starts the spans of one component. While traces are off this costs almost nothing."""

    def __init__(self, name: str) -> None:
        self._name = name

    def span(
        self,
        name: str,
        *,
        parent: str = "",
        attributes: Mapping[str, str | int | float | bool] | None = None,
    ) -> contextlib.AbstractContextManager[object]:
        """Opens a span for a `with` block and records an exception in it.

        `parent` is traceparent text. Without a valid one the current span is the parent.
        """
        api = _api()
        if api is None:
            return _OFF
        span: contextlib.AbstractContextManager[object] = api.get_tracer(
            self._name
        ).start_as_current_span(name, context=_context(api, parent), attributes=attributes)
        return span


def tracer(name: str) -> Tracer:
    """The tracer of a component. It also works without `start`."""
    return Tracer(name)


def exporter(endpoint: str) -> SpanExporter:
    """Sends spans to a collector with OTLP over gRPC."""
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter

    return OTLPSpanExporter(
        endpoint,
        insecure=is_plain(endpoint),
        timeout=otlp_variables.timeout_s("traces"),
        compression=otlp_variables.compression("traces"),
    )


def is_plain(endpoint: str) -> bool:
    """Whether a collector has no TLS."""
    return endpoint.lower().startswith("http://")


def start(exporter: SpanExporter, resource: Resource) -> Callable[[], None]:
    """Turns traces on, once per process. Returns the function that sends the rest and stops."""
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    provider = TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return provider.shutdown


def is_on() -> bool:
    """Whether the process records spans."""
    return _api() is not None


def traceparent() -> str:
    """The current span as traceparent text. Empty outside a span."""
    api = _api()
    context = api.get_current_span().get_span_context() if api else None
    if context is None or not context.is_valid:
        return ""
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


def trace_id() -> str:
    """The id of the current trace, for logs. Empty outside a span."""
    return traceparent()[3:35]


def parent_in(metadata: Iterable[tuple[str, Any]] | None) -> str:
    """The traceparent text in the metadata of a call, or an empty text."""
    return next((str(value) for key, value in metadata or () if key == METADATA_KEY), "")


def client_interceptors() -> Sequence[grpc.aio.ClientInterceptor]:
    """Interceptors that pass the current span on to called services. None while traces are off."""
    return [_Propagation()] if _api() else []


class _Propagation(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(
        self, continuation: Any, client_call_details: Any, request: Any
    ) -> Any:
        if parent := traceparent():
            metadata = grpc.aio.Metadata(
                *(client_call_details.metadata or ()), (METADATA_KEY, parent)
            )
            client_call_details = client_call_details._replace(metadata=metadata)
        return await continuation(client_call_details, request)


def _api() -> Any:
    """The module of OpenTelemetry. None while traces are off."""
    api: Any = sys.modules.get("opentelemetry.trace")
    # The export of metrics and logs imports it, too.
    is_on = api and not isinstance(api.get_tracer_provider(), api.ProxyTracerProvider)
    return api if is_on else None


def _context(api: Any, parent: str) -> Any:
    found = _TRACEPARENT.fullmatch(parent)
    if not found:
        return None
    trace, span, flags = (int(part, 16) for part in found.groups())
    context = api.SpanContext(trace, span, is_remote=True, trace_flags=api.TraceFlags(flags))
    return api.set_span_in_context(api.NonRecordingSpan(context))
