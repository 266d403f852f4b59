"""Metrics and logs as a collector receives them."""

from __future__ import annotations

import logging
import os
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2, logs_service_pb2_grpc
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2, metrics_service_pb2_grpc
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from weave_runtime.metrics.latency import Latency
from weave_runtime.network.http import HttpServer
from weave_runtime.observability import exports, log_export
from weave_runtime.observability.exports import Signal
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.waiting import PATIENCE_S, eventually


class PlayedCollector:
    """Keeps all that it receives, by name."""

    def __init__(self) -> None:
        self.metrics: dict[str, Any] = {}
        self.metric_scopes: set[str] = set()
        self.logs: dict[str, Any] = {}
        self.services: set[str] = set()
        self._server = grpc.server(ThreadPoolExecutor(1))
        register: Any = metrics_service_pb2_grpc.add_MetricsServiceServicer_to_server
        register(_Servicer(self._take_metrics), self._server)
        register = logs_service_pb2_grpc.add_LogsServiceServicer_to_server
        register(_Servicer(self._take_logs), self._server)
        self.endpoint = f"http://127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self._server.start()

    def close(self) -> None:
        self._server.stop(None).wait()

    def _take_metrics(self, request: Any) -> Any:
        for group in request.resource_metrics:
            self._note(group.resource)
            self.metrics |= {m.name: m for scope in group.scope_metrics for m in scope.metrics}
            self.metric_scopes |= {each.scope.name for each in group.scope_metrics}
        return metrics_service_pb2.ExportMetricsServiceResponse()

    def _take_logs(self, request: Any) -> Any:
        for group in request.resource_logs:
            self._note(group.resource)
            for scope in group.scope_logs:
                self.logs |= {each.body.string_value: each for each in scope.log_records}
        return logs_service_pb2.ExportLogsServiceResponse()

    def _note(self, resource: Any) -> None:
        facts = {item.key: item.value.string_value for item in resource.attributes}
        assert facts["host.name"]
        self.services.add(facts["service.name"])


class _Servicer:
    def __init__(self, take: Any) -> None:
        self._take = take

    def Export(self, request: Any, context: Any) -> Any:  # noqa: N802 - the proto's name
        return self._take(request)


@pytest.fixture
def collector() -> Iterator[PlayedCollector]:
    played = PlayedCollector()
    yield played
    played.close()


class Toys(Collector):
    """One metric of each kind."""

    def collect(self) -> Iterator[Any]:
        latency = Latency()
        for seconds in (0.002, 0.002, 60.0):
            latency.observe(seconds)
        yield latency.family("toy_seconds", "Durations.")
        yield GaugeMetricFamily("toy_ready", "Whether it is ready.", 1)
        dropped = CounterMetricFamily("toy_dropped", "Lost toys.", labels=["reason"])
        dropped.add_metric(["broken"], 3)
        yield dropped


async def test_collector_gets_the_metrics_of_prometheus(
    collector: PlayedCollector, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OTEL_METRIC_EXPORT_INTERVAL", "50")
    async with HttpServer("127.0.0.1:0", ready=lambda: "", metrics=Toys) as server:
        stop = exports.start(
            collector.endpoint, "toy", [Signal.METRICS], f"127.0.0.1:{server.port}"
        )
        try:
            await eventually(lambda: "toy_dropped_total" in collector.metrics)
        finally:
            stop()

    [ready] = collector.metrics["toy_ready"].gauge.data_points
    [dropped] = collector.metrics["toy_dropped_total"].sum.data_points
    [seconds] = collector.metrics["toy_seconds"].histogram.data_points
    assert (ready.as_double, dropped.as_double) == (1, 3)
    assert collector.metric_scopes == {"weave_runtime.metric_export"}
    assert [(a.key, a.value.string_value) for a in dropped.attributes] == [("reason", "broken")]
    assert (seconds.count, seconds.sum) == (3, 60.004)
    counts = dict(zip([*seconds.explicit_bounds, None], seconds.bucket_counts, strict=True))
    assert {bound: count for bound, count in counts.items() if count} == {0.0025: 2, 120.0: 1}
    assert collector.services == {"toy"}


def test_collector_gets_logs_with_their_fields(collector: PlayedCollector) -> None:
    stop = exports.start(collector.endpoint, "toy", [Signal.LOGS], "")

    logging.getLogger("toys").warning("toy %s broke", "bear", extra={"reason": "age", "years": 7})
    logging.getLogger("opentelemetry.exporter").error("the collector is down")
    stop()

    assert list(collector.logs) == ["toy bear broke"]
    record = collector.logs["toy bear broke"]
    assert record.severity_text == "WARNING"
    assert record.severity_number == 13
    fields = {item.key: item.value for item in record.attributes}
    assert fields["reason"].string_value == "age"
    assert fields["years"].int_value == 7


def test_collector_gets_flows_without_other_logs(collector: PlayedCollector) -> None:
    for service in ("npc", "toy"):
        stop = exports.start(collector.endpoint, service, [Signal.FLOWS], "")
        logging.getLogger("toys").warning("a toy broke")
        logging.getLogger(exports.FLOW_LOGGER).warning("a flow of %s", service)
        stop()

    assert list(collector.logs) == ["a flow of npc"]


def test_stop_does_not_wait_for_a_collector_without_answers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", f"{10_000 * PATIENCE_S:.0f}")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"http://127.0.0.1:{silent.getsockname()[1]}"
        stop = exports.start(endpoint, "toy", [Signal.LOGS], "")
        handle(msg="the last line")
        began = time.monotonic()

        stop()

    assert time.monotonic() - began < PATIENCE_S / 2


def handle(**event: object) -> None:
    """Passes an event only to the handler that sends it. pytest's own cannot take all events."""
    record = logging.makeLogRecord({"name": "toys", "levelno": logging.ERROR, **event})
    logging.getLogger().handlers[-1].handle(record)


def test_collector_gets_logs_that_protobuf_cannot_hold(collector: PlayedCollector) -> None:
    """Otherwise all lines that are sent together would be lost."""
    stop = exports.start(collector.endpoint, "toy", [Signal.LOGS], "")
    name, many = os.fsdecode(b"eth\xff"), 1 << 100

    try:
        raise OSError(name)
    except OSError:
        handle(msg="%s broke", args=(name,), on=name, many=many, exc_info=sys.exc_info())
    stop()

    fields = {i.key: i.value.string_value for i in collector.logs[r"eth\udcff broke"].attributes}
    assert (fields["on"], fields["many"]) == (r"eth\udcff", str(many))
    assert fields["exception.message"] == r"eth\udcff"
    assert "test_exports.py" in fields["exception.stacktrace"]


def test_log_call_with_wrong_arguments_does_not_fail(
    collector: PlayedCollector, capsys: pytest.CaptureFixture[str]
) -> None:
    """As with the log on stderr. Libraries have such calls, too."""
    stop = exports.start(collector.endpoint, "toy", [Signal.LOGS], "")

    handle(msg="%d toys", args=("many",))
    stop()

    assert "%d toys" in capsys.readouterr().err


@pytest.mark.parametrize("interval", ["1m", "0", "-5"])
def test_wrong_interval_is_reported_and_not_used(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, interval: str
) -> None:
    monkeypatch.setenv("OTEL_METRIC_EXPORT_INTERVAL", interval)

    exports.start("http://127.0.0.1:1", "toy", [Signal.METRICS], "127.0.0.1:1")()

    assert f"OTEL_METRIC_EXPORT_INTERVAL={interval}" in caplog.text


def arrives(collector, endpoint):
    stop = exports.start(endpoint, "toy", [Signal.LOGS], "")
    logging.getLogger("toy").warning("a line")
    stop()
    return "a line" in collector.logs


@pytest.mark.slow
@pytest.mark.parametrize("insecure", ["", "false", "true"])
def test_endpoint_without_a_scheme_has_tls(collector, monkeypatch, insecure):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_INSECURE", insecure)

    assert arrives(collector, collector.endpoint.removeprefix("http://")) is (insecure == "true")


def test_endpoint_of_a_signal_and_name_of_the_service_count(collector, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", collector.endpoint)
    monkeypatch.setenv("OTEL_SERVICE_NAME", "network")

    assert arrives(collector, "")
    assert collector.services == {"network"}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_EXPORTER_OTLP_LOGS_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "5s"),
        ("OTEL_EXPORTER_OTLP_INSECURE", "maybe"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "zstd"),
        ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", "ftp://127.0.0.1"),
        ("OTEL_LOGS_EXPORTER", "console"),
    ],
)
def test_variable_that_cannot_be_obeyed_is_refused(collector, monkeypatch, caplog, name, value):
    monkeypatch.setenv(name, value)

    assert not arrives(collector, collector.endpoint)
    assert f"logs are not sent to a collector: {name}" in caplog.text


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "none"),
        ("OTEL_EXPORTER_OTLP_LOGS_COMPRESSION", "gzip"),
        ("OTEL_LOGS_EXPORTER", "otlp,console"),
        ("OTEL_LOGS_EXPORTER", "console, OTLP"),
    ],
)
def test_usual_value_keeps_the_export_on(collector, monkeypatch, name, value):
    monkeypatch.setenv(name, value)

    assert arrives(collector, collector.endpoint)


def test_timeout_is_in_milliseconds(collector, monkeypatch):
    found = []
    for value in ("", "2500"):
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", value)
        exporter = log_export.exporter(collector.endpoint)
        found.append(exporter._timeout)
        exporter.shutdown()

    assert found == [10, 2.5]


@pytest.mark.usefixtures("no_patience")
@pytest.mark.parametrize("signal", [Signal.METRICS, Signal.LOGS])
async def test_deliveries_that_keep_failing_are_a_problem(monkeypatch, signal):
    for name in ("METRIC_EXPORT_INTERVAL", "BLRP_SCHEDULE_DELAY", "EXPORTER_OTLP_TIMEOUT"):
        monkeypatch.setenv(f"OTEL_{name}", "50")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"http://127.0.0.1:{silent.getsockname()[1]}"
        async with HttpServer("127.0.0.1:0", ready=lambda: "", metrics=Toys) as server:
            stop = exports.start(endpoint, "toy", [signal], f"127.0.0.1:{server.port}")
            try:
                logging.getLogger("toys").warning("a line")
                await eventually(failures)
            finally:
                stop()

    assert failures()[0].startswith(f"cannot send {signal.value} to the OpenTelemetry collector")
