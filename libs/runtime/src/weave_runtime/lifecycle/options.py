"""The options that every service has."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.options import option
from weave_runtime.configuration.addresses import (
    hide_password,
    parse_collector,
    parse_listener,
    parse_redis_url,
    parse_service,
    parse_socket,
)
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.observability.exports import Signal


class LogFormat(enum.Enum):
    """How logs are written."""

    TEXT = "text"
    JSON = "json"


class LogLevel(enum.Enum):
    """The least severe level that is logged."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass(frozen=True, kw_only=True)
class CommonOptions:
    """The common options. Each service has its own defaults for socket_path and state_dir."""

    socket_path: Path = option(parse=parse_socket, help="unix socket of the gRPC interface")
    socket_group: str = option("", help="group (name or number) that may use the socket")
    state_dir: Path = option(parse=parse_folder, help="directory of the durable state")
    run_dir: Path = option(
        Path("/run/weave"), parse=parse_folder, help="directory of all services' sockets"
    )
    http_addr: str = option(
        "", parse=parse_listener, help="host:port for health, readiness and metrics; empty: off"
    )
    log_level: LogLevel = option(
        LogLevel.INFO, chart="log.level", harmless=True, help="least severe level that is logged"
    )
    log_format: LogFormat = option(
        LogFormat.TEXT, chart="log.format", harmless=True, help="form of the log lines"
    )
    otlp_endpoint: str = option(
        "",
        env="OTEL_EXPORTER_OTLP_ENDPOINT",
        parse=parse_collector,
        show=hide_password,
        chart="otlpEndpoint",
        help="the OpenTelemetry collector, such as http://host:4317; empty: off",
    )
    otlp_signals: tuple[Signal, ...] = option(
        (Signal.TRACES,),
        chart="otlpSignals",
        help="what the collector gets: traces, metrics, logs, flows",
    )
    preflight: bool = option(
        False,
        chart="",
        harmless=True,
        help="on Kubernetes: change nothing while another pod network serves this node",
    )
    # Not an option: a warning for each likely mistake.
    notes: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True, kw_only=True)
class StoreOptions(CommonOptions):
    """The options of a service that keeps its state in a store."""

    store_url: str = option(
        "",
        parse=parse_redis_url,
        chart="store",
        help="redis://host:port/db or unix://path; empty: a file in the state directory",
        show=hide_password,
    )


@dataclass(frozen=True, kw_only=True)
class MetricsOptions:
    """The options of the services that serve the metrics of all."""

    metrics_addr: str = option(
        "",
        parse=parse_listener,
        chart="metrics.enabled",
        harmless=True,
        help="host:port for the metrics of all services; empty: off",
    )
    metrics_of: tuple[tuple[str, str], ...] = option(
        (
            ("gossip", "127.0.0.1:6786"),
            ("ipam", "127.0.0.1:6787"),
            ("router", f"127.0.0.1:{FOOTPRINT.router_http_port}"),
            ("cni-shim", "127.0.0.1:6788"),
        ),
        parse=parse_service,
        chart="metrics.enabled",
        help="the services of this node, for --metrics-addr and the status",
    )
