"""Questions of other nodes about the pods of this one. Real sandboxes are in tests/lab."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator
from typing import Any

import pytest

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import inspection_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Attachment, Phase, Record
from weave_router.core.errors import NoEntry, NoSuchNamespace
from weave_router.core.settings import Settings
from weave_router.node.node import Node
from weave_router.service.answers.inspection import inspect
from weave_router.service.questions import answer_questions
from weave_runtime.testing.waiting import in_virtual_time

FLOOD = 999


class Mesh:
    """Delivers questions, and stores the answers with the moments when they left."""

    def __init__(self, *questions: bytes, flood: int = 0) -> None:
        """`flood`: how many questions of another node come first."""
        self.answers: list[tuple[float, inspection_pb2.InspectionAnswer]] = []
        self.are_answered = asyncio.Event()
        self._questions = questions
        self._flood = flood

    def Receive(self, _: gossip_pb2.ReceiveRequest) -> Stream:  # noqa: N802
        return Stream(self._questions, self._flood)

    async def Send(self, request: gossip_pb2.SendRequest, timeout: float) -> None:  # noqa: N802
        answer = inspection_pb2.InspectionAnswer.FromString(request.payload)
        self.answers.append((asyncio.get_running_loop().time(), answer))
        if sum(each.id != FLOOD for _, each in self.answers) == len(self._questions):
            self.are_answered.set()


class Stream:
    def __init__(self, questions: tuple[bytes, ...], flood: int) -> None:
        self._questions = questions
        self._flood = flood

    async def __aiter__(self) -> AsyncIterator[gossip_pb2.ReceiveResponse]:
        for _ in range(self._flood):
            yield gossip_pb2.ReceiveResponse(source="1a:2b:3c:4d:5e:03", payload=question(FLOOD))
        for payload in self._questions:
            yield gossip_pb2.ReceiveResponse(source="1a:2b:3c:4d:5e:02", payload=payload)
        await asyncio.Event().wait()

    def cancel(self) -> None:
        """The stream holds nothing."""


class Service:
    """A router with one pod. It needs some time for its status, or fails."""

    def __init__(
        self,
        seconds: float = 0.0,
        error: Exception | None = None,
        sockets: int = 0,
        *,
        is_ending: bool = False,
    ) -> None:
        self._seconds = seconds
        self._is_ending = is_ending
        self._error = error
        self._sockets = sockets

    @property
    def tracer(self) -> Service:
        return self

    async def watch(self, _: object) -> AsyncIterator[inspection_pb2.InspectionAnswer]:
        yield inspection_pb2.InspectionAnswer(tracing=True)
        yield inspection_pb2.InspectionAnswer(sent=pb.TracedPacket(interface="eth0"))

    async def GetStatus(self, *_: object) -> pb.GetStatusResponse:  # noqa: N802
        await asyncio.sleep(self._seconds)
        if self._error is not None:
            raise self._error
        return pb.GetStatusResponse()

    async def ListAttachments(self, *_: object) -> pb.ListAttachmentsResponse:  # noqa: N802
        pod = pb.ListAttachmentsResponse.Item(attachment=pb.Attachment(addresses=["10.32.0.2/32"]))
        return pb.ListAttachmentsResponse(items=[pod])

    async def Check(self, *_: object) -> pb.CheckResponse:  # noqa: N802
        return pb.CheckResponse()

    async def Inspect(self, *_: object) -> pb.InspectResponse:  # noqa: N802
        if self._is_ending:
            raise NoSuchNamespace("network namespace /run/netns/a does not exist")
        socket = pb.InspectResponse.Listener(protocol="UDP", address="fd00:32::a:b:c", port=40000)
        return pb.InspectResponse(listeners=[socket] * self._sockets)


def question(number: int) -> bytes:
    asked = inspection_pb2.InspectionQuestion(id=number, address="10.32.0.2", other="10.40.0.2")
    return asked.SerializeToString()


async def answered(service: Any, mesh: Any) -> None:
    """Returns when all questions have an answer. Raises the error that ended the task."""
    task = asyncio.create_task(answer_questions(service, mesh))
    done = asyncio.create_task(mesh.are_answered.wait())
    await asyncio.wait({task, done}, return_when=asyncio.FIRST_COMPLETED)
    if task.done():
        task.result()
    task.cancel()
    await asyncio.wait({task})


@in_virtual_time
async def test_an_unexpected_failure_does_not_stop_the_router() -> None:
    mesh = Mesh(question(1), question(2))

    await answered(Service(error=OSError(errno.EMFILE, "too many open files")), mesh)

    assert [answer.id for _, answer in mesh.answers] == [1, 2]
    assert all("too many open files" in answer.problem for _, answer in mesh.answers)


@in_virtual_time
async def test_questions_take_a_small_part_of_the_time_if_answers_are_slow() -> None:
    mesh = Mesh(*map(question, range(5)))

    await answered(Service(seconds=1.0), mesh)

    moments = [moment for moment, _ in mesh.answers]
    assert moments[-1] - moments[0] >= 4 * 4.0


@in_virtual_time
async def test_node_that_asks_too_often_does_not_delay_the_questions_of_others() -> None:
    mesh = Mesh(question(1), flood=1000)

    await answered(Service(), mesh)

    assert len(mesh.answers) <= 3


@in_virtual_time
async def test_answer_has_the_pod_even_if_its_sandbox_has_ended() -> None:
    mesh = Mesh(question(1))

    await answered(Service(is_ending=True), mesh)

    ((_, answer),) = mesh.answers
    assert answer.item.attachment.addresses == ["10.32.0.2/32"]
    assert "/run/netns/a does not exist" in answer.problem


async def test_inspect_enters_no_sandbox_that_it_cannot_identify() -> None:
    key = AttachmentKey("weave", ContainerId("c1"), "eth0")
    # During an attach the router has not checked yet where the path leads.
    wanted = Attachment(key, (Prefix.parse("10.32.0.2"),), netns_path="/proc/self/ns/net")
    node = Node(Settings(ipalloc_range=()))
    node.attachments.adopt(Record(wanted, "vethwe", Phase.PREPARING, 1450))

    with pytest.raises(NoEntry, match="not identified"):
        await inspect(node, key, Prefix.parse("10.40.0.2"), is_bound=False)


@in_virtual_time
async def test_answer_leaves_out_sockets_that_do_not_fit_into_a_message() -> None:
    few, many = Mesh(question(1)), Mesh(question(1))

    await answered(Service(sockets=1000), few)
    await answered(Service(sockets=3000), many)

    ((_, whole),), ((_, cut),) = few.answers, many.answers
    assert (len(whole.view.listeners), whole.view.incomplete) == (1000, False)
    assert (len(cut.view.listeners), cut.view.incomplete) == (0, True)
    assert cut.item.attachment.addresses == ["10.32.0.2/32"]


@in_virtual_time
async def test_other_node_learns_when_a_trace_begins_and_ends() -> None:
    traced = inspection_pb2.InspectionQuestion(id=1, traced=inspection_pb2.TracedPorts(port=80))
    # The first message is not a question, so both answers are about the trace.
    mesh = Mesh(b"\xff", traced.SerializeToString())

    await answered(Service(), mesh)

    (_, first), (_, second) = mesh.answers
    assert (first.id, first.tracing) == (1, True)
    assert (second.id, second.sent.interface) == (1, "eth0")
