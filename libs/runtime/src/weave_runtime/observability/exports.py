"""Sends traces, metrics and logs of a process to an OpenTelemetry collector.

Without an endpoint nothing is sent, and OpenTelemetry is not imported.
"""

from __future__ import annotations

import enum
import os
import socket
import threading
from collections.abc import Callable, Collection
from contextlib import ExitStack
from typing import Protocol

from weave_runtime.observability import otlp_variables, telemetry
from weave_runtime.observability.deliveries import watched


class Exporter(Protocol):
    """Sends one kind of data. After `shutdown`, all deliveries fail at once."""

    def shutdown(self) -> None: ...


class Signal(enum.Enum):
    """A kind of data that a collector receives."""

    TRACES = "traces"
    METRICS = "metrics"
    LOGS = "logs"
    # The connections of pods, as logs.
    FLOWS = "flows"


# Only this service knows them. It writes them to this logger.
_FLOW_SERVICE = "npc"
FLOW_LOGGER = "weave.flows"


def start(
    endpoint: str, service: str, signals: Collection[Signal], http_addr: str
) -> Callable[[], None]:
    """Begins to send, once per process. Returns the function that sends the rest and stops.

    The metrics are those of /metrics at `http_addr`.
    """
    loggers = [""] if Signal.LOGS in signals else []
    if Signal.FLOWS in signals and service == _FLOW_SERVICE:
        loggers.append(FLOW_LOGGER)
    wanted = {
        "traces": Signal.TRACES in signals,
        "metrics": Signal.METRICS in signals and http_addr,
        "logs": loggers,
    }
    urls = {name: otlp_variables.collector(name, endpoint) for name in wanted if wanted[name]}
    if not any(urls.values()):
        return lambda: None
    from opentelemetry.sdk.resources import Resource

    # OTEL_RESOURCE_ATTRIBUTES may give another name to the host.
    host = Resource({"host.name": socket.gethostname()})
    name = os.environ.get("OTEL_SERVICE_NAME") or service
    resource = host.merge(Resource.create({"service.name": name}))
    stops, exporters = ExitStack(), list[Exporter]()
    if url := urls.get("traces"):
        spans = watched(telemetry.exporter(url), "traces")
        exporters.append(spans)
        stops.callback(telemetry.start(spans, resource))
    if url := urls.get("metrics"):
        from weave_runtime.observability import metric_export

        stops.callback(metric_export.start(url, resource, http_addr))
    if url := urls.get("logs"):
        from weave_runtime.observability import log_export

        logs = watched(log_export.exporter(url), "logs")
        exporters.append(logs)
        stops.callback(log_export.start(logs, resource, loggers))

    def give_up() -> None:
        for exporter in exporters:
            exporter.shutdown()

    def stop() -> None:
        # There may be many deliveries left, and a collector that does not answer delays each one.
        limit = threading.Timer(telemetry.EXPORT_TIMEOUT_S, give_up)
        limit.start()
        stops.close()
        limit.cancel()

    return stop
