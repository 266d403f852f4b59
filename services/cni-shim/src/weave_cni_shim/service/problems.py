"""The problems of cni-shim, for its status. The services that it needs report their own."""

from __future__ import annotations

import re
from collections.abc import Iterator

from weave.cni.v1 import cni_pb2
from weave_cni_shim.host.publication import NOT_WRITTEN
from weave_model.problem import Problem, Severity
from weave_runtime.problems.problem_list import WAIT, failing, read_log, set_aside

SERVICE = "cni-shim"
# How clients.py begins the reason of another service.
_OF_OTHER = re.compile(r"(ipam|router|npc)(?::| does not answer)")
# By some words of the reason.
_REASONS = (
    (NOT_WRITTEN, "waiting", Severity.WAITING, WAIT),
    (
        " sorts before ",
        "conflist-not-first",
        Severity.ERROR,
        "Uninstall the other network, and remove its file from each node",
    ),
    ("chained plugin", "chained-plugin", Severity.ERROR, "Install the reference plugins of CNI"),
)


def problems(status: cni_pb2.GetStatusResponse) -> Iterator[Problem]:
    """All that the other fields of the status report about cni-shim itself."""
    awaited = []
    for reason in status.reasons:
        if other := _OF_OTHER.match(reason):
            awaited.append(other[1])
        else:
            yield _not_ready(reason)
    if awaited:
        cause = f"new pods are waiting for {', '.join(awaited)}"
        yield Problem(SERVICE, "waiting", Severity.WAITING, cause, WAIT)
    yield from failing(SERVICE, status.failing_work)
    yield from set_aside(SERVICE, status.unreadable_records)


def _not_ready(reason: str) -> Problem:
    for words, kind, severity, remedy in _REASONS:
        if words in reason:
            return Problem(SERVICE, kind, severity, reason, remedy)
    return Problem(SERVICE, "not-ready", Severity.ERROR, reason, read_log(SERVICE))
