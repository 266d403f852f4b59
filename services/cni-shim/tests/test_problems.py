"""The problems of cni-shim."""

from __future__ import annotations

from weave.cni.v1.cni_pb2 import GetStatusResponse
from weave_cni_shim.service.problems import problems
from weave_model.problem import Severity


def test_reasons_of_other_services_are_not_repeated() -> None:
    reasons = ["ipam: priming", "router does not answer", "/opt/cni/bin is read-only"]

    found = problems(GetStatusResponse(reasons=reasons))

    assert [(each.cause, each.severity) for each in found] == [
        ("/opt/cni/bin is read-only", Severity.ERROR),
        ("new pods are waiting for ipam, router", Severity.WAITING),
    ]
