"""Answers the two calls of the service Diagnosis that peers may make through the mesh."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
from google.protobuf.message import DecodeError

from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave_cli.carrier.serving import ended
from weave_cli.diagnosis.summary import summary
from weave_cli.sidecar.servicer import in_a_process
from weave_cli.sources import mesh
from weave_client import Node, ServiceError
from weave_model.errors import DomainError
from weave_runtime.rpc import replication

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

_MAX_QUESTION_BYTES = 1000
_MAX_ASKERS = 64
# After a summary for peers, the next one waits this many times as long as it took, up to a second.
_REST = 3

log = logging.getLogger(__name__)


class PeerQuestions:
    """Any member may ask, so each of the two calls has a bounded share of this node."""

    def __init__(self, node: Node, gossip: GossipAsyncStub, run_dir: Path) -> None:
        self._node = node
        self._gossip = gossip
        self._run_dir = run_dir
        self._askers: asyncio.Queue[tuple[str, Question]] = asyncio.Queue(_MAX_ASKERS)

    async def serve(self) -> None:
        """Runs until cancelled."""
        examining: asyncio.Task[None] | None = None
        messages = replication.messages(self._gossip, mesh.TOPIC_QUESTIONS)
        async with contextlib.aclosing(messages), asyncio.TaskGroup() as tasks:
            tasks.create_task(self._tell_summaries())
            async for message in messages:
                with contextlib.suppress(DecodeError, asyncio.QueueFull):
                    peer = message.source
                    question = Question.FromString(message.payload[:_MAX_QUESTION_BYTES])
                    if question.method == mesh.SUMMARY:
                        self._askers.put_nowait((peer, question))
                    elif question.method != mesh.WHY:
                        refused = grpc.StatusCode.PERMISSION_DENIED, "a peer may not ask that"
                        await self._send(peer, ended(question, *refused))
                    elif examining and not examining.done():
                        busy = "it answers another question: try again"
                        await self._send(peer, ended(question, grpc.StatusCode.ABORTED, busy))
                    else:
                        request = pb.WhyRequest.FromString(question.request)
                        examining = tasks.create_task(self._examine(peer, question, request))

    async def _tell_summaries(self) -> None:
        now = asyncio.get_running_loop().time
        while True:
            askers = [await self._askers.get()]
            askers += (self._askers.get_nowait() for _ in range(self._askers.qsize()))
            start = now()
            found = pb.GetSummaryResponse(summary=await asyncio.to_thread(summary, self._node))
            pause_s = min(1, _REST * (now() - start))
            for peer, question in askers:
                await self._send(peer, _answered(question, found))
            await asyncio.sleep(pause_s)

    async def _examine(self, peer: str, question: Question, request: pb.WhyRequest) -> None:
        log.info("peer %s asked why %r", peer, (request.source, request.destination, request.port))
        # No other node may make a pod send a datagram to a program.
        request.live, request.here = False, True
        await self._send(peer, Answer(id=question.id))
        try:
            found = await in_a_process(self._run_dir, lambda node: node.diagnosis.Why(request))
        except ServiceError as error:
            await self._send(peer, ended(question, error.code, error.reason))
        else:
            await self._send(peer, _answered(question, found))

    async def _send(self, peer: str, answer: Answer) -> None:
        # The peer reports a missing answer.
        with contextlib.suppress(DomainError):
            payload = answer.SerializeToString()
            await replication.send(self._gossip, peer, mesh.TOPIC_ANSWERS, payload)


def _answered(question: Question, response: Any) -> Answer:
    """One message of the mesh has the response and the end of the call."""
    return Answer(id=question.id, response=response.SerializeToString(), end=Answer.End())
