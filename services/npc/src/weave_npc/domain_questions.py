"""Answers Explain for a domain name. npc resolves nothing itself."""

from __future__ import annotations

from weave.npc.v1 import npc_pb2 as pb
from weave_model.domain import as_domain
from weave_model.errors import Absent
from weave_npc import codec, connection_ends
from weave_npc.assembly import PolicyNode
from weave_npc.core.verdicts.by_name import judge_name, lookup_notes
from weave_npc.core.verdicts.explain import flow_text
from weave_runtime.messages import write_address


async def explain_domain(node: PolicyNode, request: pb.ExplainRequest) -> pb.ExplainResponse:
    """Raises Invalid and Absent."""
    world, name = node.enforcement.world, as_domain(request.destination)
    sources = connection_ends.addresses_of(world, request.source)
    if not sources:
        raise Absent(f"node {request.source} has no address")
    traffic = connection_ends.read_traffic(request.protocol, request.port)
    flow, is_known, found = judge_name(world, sources, name, *traffic)
    answers, notes = connection_ends.answers(world, flow), list(found)
    for pod in world.pods_at(flow.source)[:1]:
        is_local = flow.source in node.enforcement.local_pods()
        notes += lookup_notes(world, pod, name, is_local=is_local)
    return pb.ExplainResponse(
        allowed=all(answer.allowed for answer in answers),
        connection=flow_text(world, flow, "" if is_known else f"{name} (outside the cluster)"),
        directions=map(codec.direction_message, answers),
        source_address=write_address(flow.source),
        destination_address=write_address(flow.destination) if is_known else "",
        domain=name,
        notes=[pb.ExplainResponse.Note(text=n.text, advice=n.advice, stops=n.stops) for n in notes],
    )
