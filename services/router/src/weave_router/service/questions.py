"""Answers questions of `weave why` on other nodes, which the mesh delivers.

Only members of the mesh can ask. One question is answered at a time, and at most ten a second. An
answer needs a comparison with the kernel, which takes long on a node with many routes. So the
router spends at most a quarter of its time on answers. Traces take seconds, in which the router
only waits. They have a queue of their own, or the router would seem to be down meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from weave.router.v1 import inspection_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.errors import DomainError
from weave_router.node.inputs import OVERLAY_KEY
from weave_router.service.servicer import RouterService
from weave_router.service.waiting_questions import WaitingQuestions
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc import replication

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

TOPIC_QUESTIONS = "inspections"
TOPIC_ANSWERS = "inspected"
_PAUSE_S = 0.1
# The pause after an answer, as a multiple of the time that it took.
_PAUSE_FACTOR = 3
# gossip refuses messages over 64 KiB.
_MAX_ANSWER_BYTES = 64 << 10

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


async def answer_questions(service: RouterService, gossip: GossipAsyncStub) -> None:
    """Answers forever."""
    waiting, traces = WaitingQuestions(), WaitingQuestions()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_receive(gossip, waiting, traces))
        tasks.create_task(_answer(service, gossip, traces))
        tasks.create_task(_answer(service, gossip, waiting))


async def _receive(
    gossip: GossipAsyncStub, waiting: WaitingQuestions, traces: WaitingQuestions
) -> None:
    """Takes all questions at once. Those in the stream could not take turns."""
    async with aclosing(replication.messages(gossip, TOPIC_QUESTIONS)) as questions:
        async for message in questions:
            with suppress(DecodeError):
                question = inspection_pb2.InspectionQuestion.FromString(message.payload)
                (traces if _is_trace(question) else waiting).add(message)


def _is_trace(question: inspection_pb2.InspectionQuestion) -> bool:
    return question.HasField("traced") or question.HasField("tunnel")


async def _answer(
    service: RouterService, gossip: GossipAsyncStub, waiting: WaitingQuestions
) -> None:
    loop = asyncio.get_running_loop()
    while True:
        message = await waiting.take()
        question = inspection_pb2.InspectionQuestion.FromString(message.payload)
        began = loop.time()
        await _respond(service, gossip, message.source, question)
        spent_s = 0.0 if _is_trace(question) else loop.time() - began
        await asyncio.sleep(max(_PAUSE_S, _PAUSE_FACTOR * spent_s))


async def _respond(
    service: RouterService,
    gossip: GossipAsyncStub,
    peer: str,
    question: inspection_pb2.InspectionQuestion,
) -> None:
    try:
        async for answer in _answers(service, peer, question):
            await _send(gossip, peer, question, answer)
        return
    except DomainError as error:
        failed = inspection_pb2.InspectionAnswer(problem=str(error))
    except Exception as error:
        # As for an RPC: an unexpected failure must not stop the router.
        log.exception("could not answer another node")
        failed = inspection_pb2.InspectionAnswer(problem=f"{type(error).__name__}: {error}")
    await _send(gossip, peer, question, failed)


async def _answers(
    service: RouterService, peer: str, question: inspection_pb2.InspectionQuestion
) -> AsyncIterator[inspection_pb2.InspectionAnswer]:
    if question.HasField("traced"):
        async for answer in service.tracer.watch(question):
            yield answer
    elif question.HasField("tunnel"):
        found = await service.tracer.trace_tunnel(question.tunnel)
        yield inspection_pb2.InspectionAnswer(tunnel=found)
    elif question.pod:
        listed = await service.ListAttachments(pb.ListAttachmentsRequest(), None)
        named = (
            item
            for item in listed.items
            for workload in [item.attachment.workload]
            if item.sandbox_exists and question.pod == f"{workload.namespace}/{workload.name}"
        )
        newest = max(named, key=lambda item: item.attachment.generation, default=None)
        yield inspection_pb2.InspectionAnswer(item=newest)
    else:
        yield await answer_to(service, peer, question)


async def _send(
    gossip: GossipAsyncStub,
    peer: str,
    question: inspection_pb2.InspectionQuestion,
    answer: inspection_pb2.InspectionAnswer,
) -> None:
    answer.id = question.id
    if answer.view.listeners and answer.ByteSize() > _MAX_ANSWER_BYTES:
        # A pod may have thousands of sockets.
        answer.view.ClearField("listeners")
        answer.view.incomplete = True
    try:
        await replication.send(gossip, peer, TOPIC_ANSWERS, answer.SerializeToString())
    except DomainError as error:
        log.debug("cannot answer another node", extra={"reason": str(error)})


async def answer_to(
    service: RouterService, peer: str, question: inspection_pb2.InspectionQuestion
) -> inspection_pb2.InspectionAnswer:
    """What this node knows about one of its pods. Raises DomainError."""
    status = await service.GetStatus(pb.GetStatusRequest(), None)
    answer = inspection_pb2.InspectionAnswer(
        faults=[problem.text for problem in status.problems if problem.stops_pods],
        path=next((path for path in status.paths if path.peer == peer), None),
    )
    listed = await service.ListAttachments(pb.ListAttachmentsRequest(), None)
    for item in listed.items:
        if question.address in {each.partition("/")[0] for each in item.attachment.addresses}:
            answer.item.CopyFrom(item)
            key = item.attachment.key
            if key.container_id == OVERLAY_KEY.container_id:
                break
            try:
                checked = await service.Check(pb.CheckRequest(key=key), None)
                answer.differences.extend(checked.differences)
                request = pb.InspectRequest(
                    key=key, destination=question.other, bound=question.bound
                )
                answer.view.CopyFrom(await service.Inspect(request, None))
            except DomainError as error:
                # The sandbox may have ended.
                answer.problem = str(error)
            break
    return answer
