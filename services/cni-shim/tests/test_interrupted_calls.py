"""A client or the server leaves during a call: an ADD is undone, and a DEL is carried out."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from weave_cni_shim.core.frame import Answer, Request, encode_request
from weave_cni_shim.requests.exec_server import ExecServer
from weave_cni_shim.testing.exec_socket import (
    ADD,
    CONFIG,
    ENVIRON,
    KEY,
    call,
    host,
    node,
    run,
    server,
)
from weave_cni_shim.testing.host import Host, Outcome
from weave_cni_shim.testing.node import Node
from weave_runtime.testing.waiting import eventually

__all__ = ["host", "node", "server"]


async def until_idle(node: Node) -> None:
    """Waits until no attach or detach is running."""
    await eventually(lambda: not node.attacher.turns.is_busy(KEY))


@pytest.mark.usefixtures("server")
async def test_add_is_undone_when_its_client_leaves(host: Host, node: Node) -> None:
    arrived = node.stage.hold("router.prepare:after")
    _, writer = await call(host, ADD)
    await arrived.wait()

    writer.close()
    await writer.wait_closed()

    await until_idle(node)
    assert node.is_empty


@pytest.mark.usefixtures("server")
async def test_add_is_undone_when_the_executable_is_killed(host: Host, node: Node) -> None:
    arrived = node.stage.hold("router.activate:before")
    adding = asyncio.create_task(run(host, "ADD"))
    await arrived.wait()

    adding.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await adding

    await until_idle(node)
    assert node.is_empty


@pytest.mark.usefixtures("server")
async def test_del_continues_when_its_client_leaves(host: Host, node: Node) -> None:
    await run(host, "ADD")
    arrived = node.stage.hold("router.detach:before")
    _, writer = await call(host, encode_request(Request(ENVIRON | {"CNI_COMMAND": "DEL"}, CONFIG)))
    await arrived.wait()
    writer.close()
    await writer.wait_closed()

    node.stage.release("router.detach:before")

    await until_idle(node)
    assert node.is_empty


class Handler:
    """Gives the answers of the test and counts undone requests."""

    def __init__(self, answer: Answer) -> None:
        self.reply = answer
        self.was_asked = asyncio.Event()
        self.may_answer = asyncio.Event()
        self.undelivered: list[Request] = []
        self.was_undone = asyncio.Event()

    async def answer(self, request: Request) -> Answer:
        del request
        self.was_asked.set()
        await self.may_answer.wait()
        return self.reply

    async def undo_undelivered(self, request: Request) -> None:
        self.undelivered.append(request)
        self.was_undone.set()


async def test_add_is_undone_when_the_answer_is_lost(host: Host) -> None:
    """The client leaves at the moment when the answer is ready."""
    handler = Handler(Answer(0, b"x" * 500_000))
    async with ExecServer(host.socket, handler):
        _, writer = await call(host, encode_request(Request({"CNI_COMMAND": "DEL"}, b"")))
        await handler.was_asked.wait()
        writer.transport.abort()
        handler.may_answer.set()
        async with asyncio.timeout(5):
            await handler.was_undone.wait()

    assert len(handler.undelivered) == 1


async def test_close_waits_for_a_running_request(host: Host, node: Node) -> None:
    async with ExecServer(host.socket, node.verbs, drain_s=5.0) as server:
        arrived = node.stage.hold("router.prepare:before")
        adding = asyncio.create_task(run(host, "ADD"))
        await arrived.wait()
        stopping = asyncio.create_task(server.__aexit__())
        await asyncio.sleep(0)
        node.stage.release("router.prepare:before")
        await stopping
        assert (await adding).status == 0

    assert node.router.ports[KEY].is_open


async def test_close_undoes_an_add_that_takes_too_long(host: Host, node: Node) -> None:
    async with ExecServer(host.socket, node.verbs, drain_s=0.01):
        arrived = node.stage.hold("router.prepare:before")
        adding = asyncio.create_task(run(host, "ADD"))
        await arrived.wait()

    assert (await adding).body["code"] == 11
    assert node.is_empty


async def test_executable_stores_a_del_that_outlasts_the_server(host: Host, node: Node) -> None:
    async with ExecServer(host.socket, node.verbs, drain_s=0.01):
        arrived = node.stage.hold("router.detach:before")
        deleting = asyncio.create_task(run(host, "DEL"))
        await arrived.wait()

    assert await deleting == Outcome(0, b"", b"")
    assert len(node.spool) == 1
