"""The gRPC service of npc."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from weave.npc.v1 import npc_pb2 as pb
from weave.npc.v1.npc_pb2_grpc import NpcServicer
from weave_model.problem import Problem
from weave_npc.cluster.service_names import ServiceNames
from weave_npc.core.verdicts.explain import flow_text
from weave_npc.flows.flows import Flows, Question
from weave_npc.service import codec, connection_ends
from weave_npc.service.assembly import PolicyNode
from weave_npc.service.problems import problems
from weave_runtime.problems.problem_list import write_problems
from weave_runtime.rpc.messages import read_address, read_key, write_address
from weave_runtime.store import unreadable
from weave_runtime.tasks import retried
from weave_runtime.tasks.background import BackgroundWork

# The number of differences in a dry run if the caller sets no limit.
_LISTED = 20


def open_flows(node: PolicyNode) -> Flows:
    """The connections of the node's pods."""
    names = partial(ServiceNames, node.api)
    return Flows(node.enforcement, node.drops, node.cutter.involving, names)


class NpcService(NpcServicer):
    """Translates messages and decides nothing."""

    def __init__(self, node: PolicyNode, state_dir: Path | None = None) -> None:
        self._state_dir = state_dir
        self._node = node
        self._work = BackgroundWork()
        self._flows = open_flows(node)

    async def Admit(self, request: pb.AdmitRequest, context: Any) -> pb.AdmitResponse:
        key, workload, addresses = codec.admission_of(request)
        await self._work.complete(self._node.admit(key, workload, addresses))
        return pb.AdmitResponse()

    async def Retire(self, request: pb.RetireRequest, context: Any) -> pb.RetireResponse:
        await self._work.complete(self._node.retire(read_key(request.key)))
        return pb.RetireResponse()

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        status = self._status()
        if status.HasField("stale") and (nodes := await self._node.pods.unreached()):
            status.failing_work.append(
                f"cannot learn of deleted pods on {nodes}, neither from the API server nor from "
                "the mesh: a new pod may have the access of a deleted one"
            )
        status.problem_list.extend(write_problems([*self._node.lost.problems, *problems(status)]))
        return status

    def problems(self) -> list[Problem]:
        """Returns its entries of the node's list, without a question to another service."""
        return [*self._node.lost.problems, *problems(self._status())]

    def _status(self) -> pb.GetStatusResponse:
        node = self._node
        reason = node.not_ready()
        policies = node.enforcement.world.policies
        faulty, more = node.cluster.policies.listed_problems()
        source, source_reason = node.pods.source
        status = pb.GetStatusResponse(
            ready=not reason,
            reason=reason,
            policies=len(policies),
            attachments=len(node.pods.directory.own.interfaces.all),
            problems=[
                pb.GetStatusResponse.Problem(policy=str(ref), texts=problem.texts)
                for ref, problem in sorted(faulty.items())
            ],
            repairs=node.writer.keeper.repairs,
            staged_policies=len(node.cluster.policies.staged),
            stale=codec.stale_message(node.cluster.lapse()),
            pod_source=source,
            pod_source_reason=source_reason,
            settings_version=node.values.version,
            failing_work=retried.failures(),
            unreadable_records=unreadable.files(self._state_dir),
        )
        for namespace, count in sorted(more.items()):
            where = f"namespace {namespace}" if namespace else "the cluster"
            status.problems.add(policy=where, texts=[f"{count} more policies have problems"])
        if node.names is not None and node.names.is_active:
            from weave_npc.domain_names.status import add_status

            add_status(status, node.names)
        return status

    async def Explain(self, request: pb.ExplainRequest, context: Any) -> pb.ExplainResponse:
        self._node.require_policies()
        world = self._node.enforcement.world
        if connection_ends.is_domain(world, request.destination):
            # A cluster without domain names needs no memory for this.
            from weave_npc.service.domain_questions import explain_domain

            return await explain_domain(self._node, request)
        ends = request.source, request.destination
        flow = connection_ends.read_flow(world, *ends, request.protocol, request.port)
        if request.member:
            flow = replace(flow, member=read_address(request.member, "member"))
        answers = connection_ends.answers(world, flow)
        response = pb.ExplainResponse(
            allowed=all(answer.allowed for answer in answers),
            connection=flow_text(world, flow),
            directions=map(codec.direction_message, answers),
            source_address=write_address(flow.source),
            destination_address=write_address(flow.destination),
        )
        if self._node.names is not None and not response.allowed:
            from weave_npc.service.domain_questions import address_notes

            response.notes.extend(await address_notes(self._node, flow))
        elif response.allowed and world.policies:
            from weave_npc.service.domain_questions import dns_notes

            response.notes.extend(await dns_notes(self._node, flow))
        if connection_ends.may_be_service(world, flow):
            response.notes.insert(0, codec.service_note(response.destination_address))
        return response

    async def Verify(self, request: pb.VerifyRequest, context: Any) -> pb.VerifyResponse:
        self._node.require_policies()
        # A change that it has begun must be completed, also if the caller leaves.
        differences = await self._work.complete(self._node.writer.keeper.check())
        return pb.VerifyResponse(differences=differences)

    async def DryRun(self, request: pb.DryRunRequest, context: Any) -> pb.DryRunResponse:
        # Dry runs are rare, and their modules need memory.
        from weave_npc.service.preview_codec import preview_message
        from weave_policy.files.manifests import Document

        documents = [Document(each.place, each.object) for each in request.documents]
        namespace = request.namespace or "default"
        found = await self._node.preview(documents, namespace, delete=request.delete)
        answer = preview_message(found, request.limit or _LISTED, self._node.name)
        answer.record.CopyFrom(
            await self._node.recording.read(0, found.namespaces, changed=found.after)
        )
        return answer

    async def ReadRecord(
        self, request: pb.ReadRecordRequest, context: Any
    ) -> pb.ReadRecordResponse:
        self._node.require_policies()
        namespaces = [request.namespace] if request.namespace else []
        found = await self._node.recording.read(request.last_s, namespaces, explain=request.explain)
        return pb.ReadRecordResponse(record=found)

    async def ListDrops(self, request: pb.ListDropsRequest, context: Any) -> pb.ListDropsResponse:
        drops, policies = self._node.drops, self._node.enforcement.world.policies
        seen = drops.destinations if request.destinations else {}
        return pb.ListDropsResponse(
            latest=map(codec.drop_message, drops.latest),
            resets=drops.resets,
            staged=[
                codec.staged_message(policies[ref], drops.staged_counts[ref], seen.get(ref))
                for ref in sorted(self._node.cluster.policies.staged)
            ],
        )

    async def WatchDrops(
        self, request: pb.WatchDropsRequest, context: Any
    ) -> AsyncIterator[pb.WatchDropsResponse]:
        async with aclosing(self._node.drops.watch()) as drops:  # type: ignore[type-var]
            async for drop in drops:
                yield codec.drop_message(drop)

    async def ListFlows(self, request: pb.ListFlowsRequest, context: Any) -> pb.ListFlowsResponse:
        self._node.require_policies()
        found = await self._flows.present(Question(request.pod, request.blocked, request.namespace))
        flows = map(codec.flow_message, found.flows)
        return pb.ListFlowsResponse(flows=flows, left_out=found.left_out)

    async def WatchFlows(
        self, request: pb.WatchFlowsRequest, context: Any
    ) -> AsyncIterator[pb.WatchFlowsResponse]:
        self._node.require_policies()
        question = Question(request.pod, request.blocked, request.namespace)
        async with aclosing(self._flows.follow(question)) as parts:  # type: ignore[type-var]
            async for found in parts:
                flows = map(codec.flow_message, found.flows)
                yield pb.WatchFlowsResponse(flows=flows, left_out=found.left_out)
