"""Makes failed deliveries to an OpenTelemetry collector a problem in the status."""

from __future__ import annotations

import enum
from typing import Any, TypeVar, cast

from weave_runtime.tasks.retried import Retried

_T = TypeVar("_T")


def watched(exporter: _T, signal: str) -> _T:
    """The same exporter, of any signal. Its library only logs a failure, and returns no reason."""
    return cast("_T", _Watched(exporter, signal))


class _Watched:
    def __init__(self, exporter: Any, signal: str) -> None:
        self._exporter = exporter
        self._work = Retried(f"send {signal} to the OpenTelemetry collector", lapses=True)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._exporter, name)

    def export(self, batch: object) -> enum.Enum:
        result: enum.Enum = self._exporter.export(batch)
        self._work.note("" if result.name == "SUCCESS" else "it does not answer, or refuses them")
        return result
