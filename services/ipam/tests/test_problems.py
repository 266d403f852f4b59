"""The problems of ipam."""

from __future__ import annotations

import pytest

from weave.ipam.v1.ipam_pb2 import GetStatusResponse
from weave_ipam.core.status import NEVER_REACHED
from weave_ipam.service.problems import problems
from weave_model.problem import Severity


@pytest.mark.parametrize(
    ("reason", "severity"),
    [
        ("priming", Severity.WAITING),
        ("awaiting consensus (quorum: 2, known: 1)", Severity.WAITING),
        ("waiting for gossip to find the address range of the cluster", Severity.WAITING),
        (NEVER_REACHED, Severity.ERROR),
        ("the disk is full", Severity.ERROR),
    ],
)
def test_waiting_is_no_error(reason: str, severity: Severity) -> None:
    assert [each.severity for each in problems(GetStatusResponse(reason=reason))] == [severity]


def test_each_field_with_a_fault_gives_one_entry() -> None:
    status = GetStatusResponse(
        reason="full", exhausted="full", failing_work=["a"], unreadable_records=["b"]
    )
    status.families.add(conflicts=["c"], scarcity="d")

    assert [each.kind for each in problems(status)] == [
        "range-full",
        "address-conflict",
        "range-scarce",
        "failing-work",
        "unreadable-record",
    ]


def test_range_is_not_called_full_while_its_owners_are_unreachable() -> None:
    status = GetStatusResponse(reason=NEVER_REACHED, exhausted="no free address is left")

    assert [each.kind for each in problems(status)] == ["owners-unreachable"]
