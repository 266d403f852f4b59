"""Declares an option, also in a core. `weave_runtime.configuration.config` reads its value.

Each function for `parse` raises ValueError, and the text of the error says what is expected.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

REQUIRED: Any = dataclasses.MISSING
REDACTED = "<redacted>"
_UNITS_S = {"d": 86400.0, "h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "us": 1e-6}
# Shorter intervals would use too much CPU.
MIN_INTERVAL = timedelta(milliseconds=10)
MAX_DURATION = timedelta(days=365)
_DURATION = re.compile(r"(?:(?:\d+(?:\.\d+)?)(?:d|h|ms|us|m|s))+")


@dataclass(frozen=True, slots=True)
class Spec:
    """The arguments of `option`. The metadata of the field has them under this class."""

    help: str
    env: str
    parse: Callable[[str], Any] | None
    show: Callable[[Any], str] | None
    secret: bool
    positional: bool
    chart: str | None
    harmless: bool
    after: str


def option(
    default: Any = REQUIRED,
    *,
    help: str,  # noqa: A002 - reads as the user sees it
    env: str = "",
    parse: Callable[[str], Any] | None = None,
    show: Callable[[Any], str] | None = None,
    secret: bool = False,
    positional: bool = False,
    chart: str | None = None,
    harmless: bool = False,
    after: str = "",
) -> Any:
    """Declares an option as a dataclass field.

    `parse` turns text into a value, for a `tuple` field into one element. It raises ValueError with
    what it expects. Plain types need no `parse`. A secret has only the flag `--name-file`. One
    `tuple` option may be `positional`: it also takes the arguments without a flag.

    `chart` is the value of the Helm chart that sets the variable, such as "mesh.connLimit". It is
    empty if the chart sets the variable without a value. A bug report shows only variables that are
    `harmless`: they cannot hold a secret. `make chart` writes what follows from these two.

    `--help` lists the options of base classes first. `after` names another field to follow.
    """
    show = (lambda _: REDACTED) if secret else show
    spec = Spec(help, env, parse, show, secret, positional, chart, harmless, after)
    return dataclasses.field(default=default, repr=not spec.show, metadata={Spec: spec})


def parse_int(text: str) -> int:
    """Reads a whole number."""
    try:
        return int(text)
    except ValueError:
        raise ValueError("expected a whole number") from None


def parse_count(text: str) -> int:
    """Reads a whole number of at least 0."""
    if (number := parse_int(text)) < 0:
        raise ValueError("expected a whole number of at least 0")
    return number


def parse_duration(text: str) -> timedelta:
    """Reads "250ms", "60s", "1m30s", "2h", "7d"."""
    if not _DURATION.fullmatch(text):
        raise ValueError('expected a duration, "250ms", "60s" or "1m30s"')
    parts = re.findall(r"([\d.]+)(d|h|ms|us|m|s)", text)
    duration_s = sum(float(number) * _UNITS_S[unit] for number, unit in parts)
    if duration_s > MAX_DURATION.total_seconds():
        raise ValueError(f"expected at most {MAX_DURATION.days} days")
    return timedelta(seconds=duration_s)


def parse_interval(text: str) -> timedelta:
    """Reads a duration for intervals and waits."""
    if (duration := parse_duration(text)) < MIN_INTERVAL:
        raise ValueError(f"expected at least {MIN_INTERVAL.total_seconds() * 1000:g}ms")
    return duration
