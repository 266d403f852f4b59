"""The problems of npc, for its status."""

from __future__ import annotations

from collections.abc import Iterator

from weave.npc.v1 import npc_pb2 as pb
from weave_kubernetes.foreign_search import REWRITE
from weave_model.problem import Problem, Severity
from weave_npc.policies.unenforced import FOREIGN, UNLISTED
from weave_policy.policy import REFUSED
from weave_runtime.problems.problem_list import WAIT, failing, set_aside

SERVICE = "npc"
_REACH = "See that this node reaches the API server, and that the agent's role is that of the chart"
_KERNEL = "Use a kernel with the options for policies, or set networkPolicy.enabled=false"
_LOG = "See the logs of npc and of the kernel, and whether the node lacks memory"
_SMALLER = "Make that policy smaller, or delete other policies of its namespace"
_REWRITE = f"Rewrite them {REWRITE}, and then delete them"
_ROLE = "Give the agent the role of the chart, or delete the CRD of that kind"


def problems(status: pb.GetStatusResponse) -> Iterator[Problem]:
    """All that the other fields of the status report."""
    if status.reason.startswith("waiting for"):
        remedy = _REACH if "API server" in status.reason else WAIT
        yield Problem(SERVICE, "waiting", Severity.WAITING, status.reason, remedy)
    elif status.reason:
        remedy = _KERNEL if "need a kernel" in status.reason else _LOG
        yield Problem(SERVICE, "policies-not-loaded", Severity.ERROR, status.reason, remedy)
    if status.HasField("stale"):
        cause = f"policies are stale since {status.stale.since}: {status.stale.reason}"
        yield Problem(SERVICE, "policies-stale", Severity.WARNING, cause, _REACH)
    for each in status.problems:
        cause = f"{each.policy}: {'; '.join(each.texts)}"
        if each.policy == "domain names":
            remedy = "Check the chart value nameServers, and the limits for domain names"
            yield Problem(SERVICE, "domain-names", Severity.WARNING, cause, remedy)
        elif each.texts and each.texts[0].startswith((FOREIGN, UNLISTED)):
            remedy = _REWRITE if each.texts[0].startswith(FOREIGN) else _ROLE
            yield Problem(SERVICE, "policy", Severity.WARNING, cause, remedy)
        else:
            remedy = _SMALLER if REFUSED in cause else "Correct that policy"
            yield Problem(SERVICE, "policy", Severity.WARNING, cause, remedy)
    yield from failing(SERVICE, status.failing_work)
    yield from set_aside(SERVICE, status.unreadable_records)
