"""The problems of ipam, for its status."""

from __future__ import annotations

from collections.abc import Iterator

from weave.ipam.v1 import ipam_pb2
from weave_ipam.core.ring.initial import EXPECTED
from weave_ipam.core.status import ALL_UNREACHABLE, NEVER_REACHED
from weave_model.footprint import FOOTPRINT
from weave_model.problem import Problem, Severity
from weave_runtime.problems.problem_list import WAIT, failing, read_log, set_aside

SERVICE = "ipam"
_OPEN = f"open TCP {FOOTPRINT.port} between the nodes"
_WIDEN = "Run `weave ipam check --repair`, remove nodes that are gone, or widen the pod CIDR"
# By the first words of the reason why ipam is not ready.
_REASONS = (
    (("starting", "idle", "priming", "waiting for"), "waiting", Severity.WAITING, WAIT),
    (("awaiting consensus",), "no-quorum", Severity.WAITING, f"Start the other nodes, or {_OPEN}"),
    (
        (ALL_UNREACHABLE, NEVER_REACHED),
        "owners-unreachable",
        Severity.ERROR,
        f"Start these peers, or {_OPEN}. Remove only those that are gone permanently",
    ),
    (
        (EXPECTED,),
        "owners-unreachable",
        Severity.ERROR,
        (
            f"Start the agent on one of these nodes, or {_OPEN}. Delete Nodes that are gone for "
            "good, and pods that are left from another network"
        ),
    ),
)


def problems(status: ipam_pb2.GetStatusResponse) -> Iterator[Problem]:
    """All that the other fields of the status report."""
    if status.reason and status.reason != status.exhausted:
        yield _not_ready(status.reason)
    # A node that reaches no owner has no address either, but that is not for lack of them.
    elif status.exhausted:
        yield Problem(SERVICE, "range-full", Severity.ERROR, status.exhausted, _WIDEN)
    for family in status.families:
        for conflict in family.conflicts:
            remedy = "See `weave status ipam`. Delete a pod that has the address of another"
            yield Problem(SERVICE, "address-conflict", Severity.WARNING, conflict, remedy)
        if family.scarcity:
            yield Problem(SERVICE, "range-scarce", Severity.WARNING, family.scarcity, _WIDEN)
    yield from failing(SERVICE, status.failing_work)
    yield from set_aside(SERVICE, status.unreadable_records)


def _not_ready(reason: str) -> Problem:
    for beginnings, kind, severity, remedy in _REASONS:
        if reason.startswith(beginnings):
            return Problem(SERVICE, kind, severity, reason, remedy)
    return Problem(SERVICE, "not-ready", Severity.ERROR, reason, read_log(SERVICE))
