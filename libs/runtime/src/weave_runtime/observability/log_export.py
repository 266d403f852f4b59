"""Sends the logs of the process to an OpenTelemetry collector. They still go to stderr, too."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable, Sequence

from opentelemetry.exporter.otlp.proto.grpc.log_exporter import OTLPLogExporter
from opentelemetry.logs import SeverityNumber
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor, LogRecordExporter
from opentelemetry.sdk.resources import Resource

from weave_runtime.observability import otlp_variables
from weave_runtime.observability.logs import fields_of
from weave_runtime.observability.telemetry import is_plain

# Its messages about a failed delivery could not be delivered either.
_LIBRARY = "opentelemetry"


def exporter(endpoint: str) -> LogRecordExporter:
    """Sends logs to a collector with OTLP over gRPC."""
    return OTLPLogExporter(
        endpoint,
        insecure=is_plain(endpoint),
        timeout=otlp_variables.timeout_s("logs"),
        compression=otlp_variables.compression("logs"),
    )


def start(
    exporter: LogRecordExporter, resource: Resource, loggers: Sequence[str]
) -> Callable[[], None]:
    """Sends the lines of these loggers. "" is the one of the whole process.

    Returns the function that sends the rest and stops.
    """
    provider = LoggerProvider(resource, shutdown_on_exit=False)
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    handler = _Handler(provider)
    for name in loggers:
        logging.getLogger(name).addHandler(handler)

    def stop() -> None:
        for name in loggers:
            logging.getLogger(name).removeHandler(handler)
        provider.shutdown()

    return stop


class _Handler(logging.Handler):
    def __init__(self, provider: LoggerProvider) -> None:
        super().__init__()
        self._provider = provider

    def emit(self, record: logging.LogRecord) -> None:
        if record.name.partition(".")[0] == _LIBRARY:
            return
        try:
            self._emit(record)
        except Exception:  # noqa: BLE001 - the caller only wants to log, as with other handlers
            self.handleError(record)

    def _emit(self, record: logging.LogRecord) -> None:
        fields = fields_of(record)
        if record.exc_info and (error := record.exc_info[1]):
            fields |= {
                "exception.type": type(error).__name__,
                "exception.message": str(error),
                "exception.stacktrace": "".join(traceback.format_exception(error)),
            }
        self._provider.get_logger(record.name).emit(
            timestamp=int(record.created * 1e9),
            severity_text=record.levelname,
            # DEBUG is 10 here and 5 there, INFO 20 and 9.
            severity_number=SeverityNumber(record.levelno // 10 * 4 + 1),
            body=_plain(record.getMessage()),
            attributes={name: _plain(value) for name, value in fields.items()},
        )


def _plain(value: object) -> str | float | bool:
    """A value that protobuf can hold. A single other one would cost all lines of a delivery."""
    if isinstance(value, float) or (isinstance(value, int) and abs(value) < 1 << 63):
        return value
    # Names of files and devices may contain bytes that are not UTF-8.
    return str(value).encode(errors="backslashreplace").decode()
