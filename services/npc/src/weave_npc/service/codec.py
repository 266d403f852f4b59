"""Converts between protobuf messages and values."""

from __future__ import annotations

from weave.npc.v1 import npc_pb2 as pb
from weave_kubernetes.freshness import Lapse
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import Invalid
from weave_model.prefix import Prefix
from weave_npc.core.verdicts.explain import lacks_rule
from weave_npc.core.verdicts.observation import End, Observed, State
from weave_npc.core.verdicts.staged_destinations import StagedDestinations
from weave_npc.core.verdicts.verdict import Reason
from weave_npc.flows.drops import Blocked
from weave_npc.service.connection_ends import Answer
from weave_policy.policy import Policy
from weave_runtime.rpc.messages import (
    read_all,
    read_host,
    read_key,
    read_workload,
    write_address,
    write_time,
)

_STATES = {
    State.OPEN: pb.FLOW_STATE_OPEN,
    State.NEW: pb.FLOW_STATE_NEW,
    State.BLOCKED: pb.FLOW_STATE_BLOCKED,
}
_DENIALS = {
    Reason.DEFAULT_DENY: pb.DENIAL_NO_RULE,
    Reason.RULE: pb.DENIAL_DENY_RULE,
    Reason.UNKNOWN_POD: pb.DENIAL_UNKNOWN_POD,
}


def admission_of(request: pb.AdmitRequest) -> tuple[AttachmentKey, Workload, tuple[Prefix, ...]]:
    """Raises Invalid."""
    addresses = read_all(read_host, request.addresses, "addresses")
    if not addresses:
        raise Invalid("the attachment has no address")
    return read_key(request.key), read_workload(request.workload), addresses


def stale_message(lapse: Lapse | None) -> pb.GetStatusResponse.Stale | None:
    """Since when policies are stale, if they are."""
    if lapse is None:
        return None
    return pb.GetStatusResponse.Stale(
        since_unix_s=lapse.since_unix_s, since=write_time(lapse.since_unix_s), reason=lapse.text
    )


def direction_message(answer: Answer) -> pb.ExplainResponse.Direction:
    """What the policies of one end say."""
    return pb.ExplainResponse.Direction(
        name=answer.direction,
        allowed=answer.allowed,
        text=answer.text,
        nearest=answer.nearest,
        policy=answer.policy,
        denial=pb.DENIAL_UNSPECIFIED if answer.allowed else _DENIALS[answer.reason],
    )


def service_note(address: str) -> pb.ExplainResponse.Note:
    """The limit of a verdict about an address that is no pod."""
    return pb.ExplainResponse.Note(
        text=f"this verdict ignores Services: if one has this port of {address}, also as a load "
        "balancer or NodePort, policies judge the pod behind it",
        advice="`weave why` finds that pod",
        assumes_no_service=True,
    )


def drop_message(drop: Blocked) -> pb.WatchDropsResponse:
    """A blocked connection."""
    return pb.WatchDropsResponse(
        time_unix_s=drop.time_s,
        time=write_time(drop.time_s),
        direction=drop.direction,
        connection=drop.connection,
        reason=drop.reason,
        nearest=drop.nearest,
        staged=drop.is_staged,
        domain=drop.domain,
    )


def staged_message(
    policy: Policy, connections: int, seen: StagedDestinations | None
) -> pb.ListDropsResponse.Staged:
    """What a staged policy would have blocked."""
    return pb.ListDropsResponse.Staged(
        policy=str(policy.ref),
        connections=connections,
        destinations=[
            pb.ListDropsResponse.Destination(
                domain=each.domain,
                other=each.other,
                protocol=each.protocol or "",
                port=each.port,
                connections=count,
            )
            for each, count in (seen.listed(policy) if seen else ())
        ],
        left_out=seen.left_out if seen else 0,
    )


def flow_message(flow: Observed) -> pb.Flow:
    """Connections from one address to one port."""
    return pb.Flow(
        time_unix_s=flow.time_s,
        time=write_time(flow.time_s),
        state=_STATES[flow.state],
        connections=flow.amount.connections,
        bytes=flow.amount.volume,
        direction=flow.direction,
        protocol=flow.protocol or "",
        source=_end_message(flow.source),
        destination=_end_message(flow.destination),
        service=_end_message(flow.service) if flow.service else None,
        reasons=flow.reasons,
        verdict=("allowed" if flow.now.allowed else "denied") if flow.now else "",
        lacks_rule=flow.now is not None and lacks_rule(flow.now),
        late_answer=flow.is_late_answer,
    )


def _end_message(end: End) -> pb.Flow.End:
    fields = end._asdict()
    fields["address"] = write_address(end.address)
    return pb.Flow.End(**fields)
