"""The result of a dry run as a protobuf message."""

from __future__ import annotations

from collections.abc import Iterable

from weave.npc.v1 import npc_pb2 as pb
from weave_npc.core.changes.change import Difference
from weave_npc.core.changes.ends import ends_text
from weave_npc.core.changes.traffic import traffic_text
from weave_npc.policies.preview import Preview, turn_texts

_NAMED_DECISIONS = 4


def preview_message(preview: Preview, limit: int, node: str) -> pb.DryRunResponse:
    """The answer to a dry run, with at most `limit` differences and as many connections."""
    outcome, running = preview.outcome, preview.connections
    return pb.DryRunResponse(
        changes=(
            pb.DryRunResponse.Change(
                policy=str(each.policy),
                kind=pb.DryRunResponse.Change.Kind.Value(f"KIND_{each.kind.upper()}"),
                namespace=each.namespace,
            )
            for each in preview.policies
        ),
        policies=map(str, preview.policies),
        notes=preview.notes,
        differences=map(_difference_message, outcome.differences[:limit]),
        differences_left_out=max(0, len(outcome.differences) - limit),
        denied_pairs=outcome.denied_pairs,
        allowed_pairs=outcome.allowed_pairs,
        is_incomplete=not outcome.is_complete,
        node=node,
        connections=[
            pb.DryRunResponse.Connections(
                allowed=each.allowed, text=each.text, count=each.count, after=each.after
            )
            for each in running[:limit]
        ],
        connections_left_out=sum(each.count for each in running[limit:]),
    )


def _difference_message(each: Difference) -> pb.DryRunResponse.Difference:
    before, after = map(_few, zip(*map(turn_texts, each.turns), strict=True))
    return pb.DryRunResponse.Difference(
        allowed=each.allowed,
        sources=ends_text(each.sources),
        destinations=ends_text(each.destinations),
        traffic=traffic_text(each.traffic) + _family_text(each),
        before=before,
        after=after,
    )


def _few(texts: Iterable[str]) -> list[str]:
    listed = list(dict.fromkeys(texts))
    more = len(listed) - _NAMED_DECISIONS
    return listed[:_NAMED_DECISIONS] + [f"and {more} more decisions"] * (more > 0)


def _family_text(each: Difference) -> str:
    """Names the family where both ends have another one, too."""
    ends = each.sources[0], each.destinations[0]
    if len(each.families) == 1 and all(len(end.addresses) > 1 for end in ends):
        return f" over IPv{min(each.families)}"
    return ""
