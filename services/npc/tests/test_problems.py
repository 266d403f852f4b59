"""The problems of npc."""

from __future__ import annotations

from weave.npc.v1.npc_pb2 import GetStatusResponse
from weave_model.problem import Severity
from weave_npc.service.problems import problems


def test_each_field_with_a_fault_gives_one_entry() -> None:
    status = GetStatusResponse(reason="waiting for the API server to list pods")
    status.stale.reason = "connection refused"
    status.problems.add(policy="NetworkPolicy shop/db", texts=["ingress rule 1: x"])

    waits, stale, policy = problems(status)

    assert waits.severity is Severity.WAITING
    assert stale.cause.startswith("policies are stale since")
    assert policy.cause == "NetworkPolicy shop/db: ingress rule 1: x"


def test_only_a_missing_kernel_option_is_answered_with_another_kernel() -> None:
    reasons = "network policies need a kernel with limits", "[Errno 12] Cannot allocate memory"

    found = [
        each.remedy for reason in reasons for each in problems(GetStatusResponse(reason=reason))
    ]

    assert ["Use a kernel" in each for each in found] == [True, False]
