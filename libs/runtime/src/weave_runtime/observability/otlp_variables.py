"""Reads the variables of OpenTelemetry's specification for OTLP exporters.

The variable of a signal ("traces", "metrics", "logs") comes before the general one. The library
reads those for headers and certificates itself.
"""

from __future__ import annotations

import logging
import os

from grpc import Compression

from weave_runtime.configuration.addresses import parse_collector

_PREFIX = "OTEL_EXPORTER_OTLP"
_TIMEOUT_MS = "10000"

log = logging.getLogger(__name__)


def collector(signal: str, general: str) -> str:
    """The URL that a signal goes to. Empty if the signal is off, or a setting is unsupported.

    The latter is only logged, because the network must start.
    """
    try:
        return _collector(signal, general)
    except ValueError as error:
        log.error("%s are not sent to a collector: %s", signal, error)  # noqa: TRY400 - bad input
        return ""


def timeout_s(signal: str) -> float:
    """How long one delivery may take. Raises ValueError."""
    name = _name(signal, "TIMEOUT")
    text = os.environ.get(name) or _TIMEOUT_MS
    if not (text.isdecimal() and int(text)):
        raise ValueError(f"{name} is {text!r}: expected a number of milliseconds above 0")
    return int(text) / 1000


def compression(signal: str) -> Compression:
    """How deliveries are compressed. The library would refuse "none". Raises ValueError."""
    is_gzip = _choice(_name(signal, "COMPRESSION"), "gzip", "none") == "gzip"
    return Compression.Gzip if is_gzip else Compression.NoCompression


def _is_on(signal: str) -> bool:
    name = f"OTEL_{signal.upper()}_EXPORTER"
    listed = map(str.strip, os.environ.get(name, "").lower().split(","))
    return "otlp" in listed or _choice(name, "otlp", "none") != "none"


def _collector(signal: str, general: str) -> str:
    name = f"{_PREFIX}_{signal.upper()}_ENDPOINT"
    try:
        endpoint = parse_collector(os.environ.get(name, "")) or general
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from None
    if not endpoint or not _is_on(signal):
        return ""
    _choice(_name(signal, "PROTOCOL"), "grpc")
    compression(signal)
    timeout_s(signal)
    is_plain = _choice(_name(signal, "INSECURE"), "true", "false") == "true"
    return endpoint if "://" in endpoint else f"{'http' if is_plain else 'https'}://{endpoint}"


def _name(signal: str, setting: str) -> str:
    own = f"{_PREFIX}_{signal.upper()}_{setting}"
    return own if os.environ.get(own) else f"{_PREFIX}_{setting}"


def _choice(name: str, *supported: str) -> str:
    value = os.environ.get(name, "").lower()
    if value and value not in supported:
        raise ValueError(f"{name} is {value!r}: remove it, or set {' or '.join(supported)}")
    return value
