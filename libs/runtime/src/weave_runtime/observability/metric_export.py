"""Sends the metrics of the process to an OpenTelemetry collector.

They are those that Prometheus reads, with the same names. A thread reads them from the page
/metrics, so the service itself does nothing for it.
"""

from __future__ import annotations

import http.client
import logging
import os
import threading
import time
from collections.abc import Callable

from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics.export import MetricsData, ResourceMetrics, ScopeMetrics
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.util.instrumentation import InstrumentationScope
from prometheus_client.parser import text_string_to_metric_families

from weave_runtime.configuration.addresses import split_port
from weave_runtime.observability import otlp_variables
from weave_runtime.observability.deliveries import watched
from weave_runtime.observability.metric_points import translated
from weave_runtime.observability.telemetry import EXPORT_TIMEOUT_S, is_plain

# The variable of OpenTelemetry for this interval.
_INTERVAL_MS = "OTEL_METRIC_EXPORT_INTERVAL"
_DEFAULT_MS = 60_000
_PAGE_TIMEOUT_S = 5.0
# A collector makes it the label `otel_scope_name`, so another name would start new series.
_SCOPE = "weave_runtime.metric_export"

log = logging.getLogger(__name__)


def start(endpoint: str, resource: Resource, http_addr: str) -> Callable[[], None]:
    """Sends the metrics at intervals. Returns the function that stops this."""
    exporter = OTLPMetricExporter(
        endpoint,
        insecure=is_plain(endpoint),
        timeout=otlp_variables.timeout_s("metrics"),
        compression=otlp_variables.compression("metrics"),
    )
    exporter = watched(exporter, "metrics")
    interval_s, stopped = _interval_s(), threading.Event()
    began_ns = time.time_ns()

    def run() -> None:
        while not stopped.wait(interval_s):
            try:
                exporter.export(_read(http_addr, resource, began_ns))
            except (OSError, http.client.HTTPException, ValueError) as error:
                log.debug("could not read the metrics", extra={"reason": str(error)})

    thread = threading.Thread(target=run, name="metrics", daemon=True)
    thread.start()

    def stop() -> None:
        stopped.set()
        exporter.shutdown()
        thread.join(EXPORT_TIMEOUT_S)

    return stop


def _interval_s() -> float:
    text = os.environ.get(_INTERVAL_MS) or str(_DEFAULT_MS)
    if text.isdecimal() and int(text):
        return int(text) / 1000
    log.warning(
        "%s=%s is not a number of milliseconds above 0; using %d", _INTERVAL_MS, text, _DEFAULT_MS
    )
    return _DEFAULT_MS / 1000


def _read(http_addr: str, resource: Resource, began_ns: int) -> MetricsData:
    host, port = split_port(http_addr)
    connection = http.client.HTTPConnection(host or "localhost", port, timeout=_PAGE_TIMEOUT_S)
    try:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    finally:
        connection.close()
    metrics = list(translated(text_string_to_metric_families(text), began_ns, time.time_ns()))
    scope = ScopeMetrics(InstrumentationScope(_SCOPE), metrics, "")
    return MetricsData([ResourceMetrics(resource, [scope], "")])
