"""Unary calls over open streams: the same results and errors as on their own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from libs.runtime.tests.test_server import error_of
from weave.calls.v1.calls_pb2 import Request, Response
from weave.calls.v1.calls_pb2_grpc import CallsStub
from weave_model.errors import Absent
from weave_runtime.rpc.client import connect as connect_channel
from weave_runtime.rpc.server import Server
from weave_runtime.rpc.status import is_away

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@asynccontextmanager
async def served(toy: Any, path: Path, grace_s: float = 0) -> AsyncIterator[None]:
    server = Server(path, ready=str, grace_s=grace_s, has_open_calls=True)
    server.add(toy.register, toy)
    async with server:
        yield


class OverStream:
    """A client of an earlier release: its unary calls take streams that stay open."""

    def __init__(self, channel):
        self._open = CallsStub(channel).Open
        self._idle = []

    def unary_unary(self, method):
        async def call(payload, **options):
            stream = self._idle.pop() if self._idle else self._open()
            await stream.write(
                Request(method=method, payload=payload, timeout_s=options.get("timeout"))
            )
            response = await stream.read()
            self._idle.append(stream)
            if response.code:
                [code] = (each for each in grpc.StatusCode if each.value[0] == response.code)
                raise grpc.aio.AioRpcError(code, None, None, response.details)
            return response.payload

        return call


@asynccontextmanager
async def connect(path: Path) -> AsyncIterator[OverStream]:
    async with connect_channel(path) as channel:
        yield OverStream(channel)


async def test_call_returns_the_answer(toy: Any, socket_path: Path) -> None:
    async with served(toy, socket_path), connect(socket_path) as channel:
        answers = [await toy.call(channel, each) for each in (b"one", b"two", bytes(1_000_000))]

    assert answers == [b"one", b"two", bytes(1_000_000)]


async def test_calls_run_in_parallel(toy: Any, socket_path: Path) -> None:
    together = asyncio.Barrier(20)

    async def answer(request: bytes, context: Any) -> bytes:
        await together.wait()
        return request

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        wanted = [bytes([number]) for number in range(20)]
        answers = await asyncio.gather(*(toy.call(channel, each) for each in wanted))

    assert answers == wanted


async def test_error_reaches_the_caller_as_with_grpc(toy: Any, socket_path: Path) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        raise Absent("no sandbox 17")

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        status = await error_of(toy.call(channel))

    assert status == (grpc.StatusCode.NOT_FOUND, "no sandbox 17")


async def test_abort_of_a_handler_passes(toy: Any, socket_path: Path) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        await context.abort(grpc.StatusCode.DATA_LOSS, "by hand")
        raise AssertionError("not reached")

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        status = await error_of(toy.call(channel))

    assert status == (grpc.StatusCode.DATA_LOSS, "by hand")


async def test_call_of_a_caller_that_left_is_cancelled(toy: Any, socket_path: Path) -> None:
    entered, was_cancelled = asyncio.Event(), asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        entered.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            was_cancelled.set()
            raise
        return b""

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        call = asyncio.ensure_future(toy.call(channel))
        async with asyncio.timeout(5):
            await entered.wait()
            call.cancel()

            await was_cancelled.wait()


async def test_method_knows_how_long_its_caller_waits(toy: Any, socket_path: Path) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        return repr(context.time_remaining()).encode()

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        limited = float(await toy.call(channel, timeout=50))
        unlimited = await toy.call(channel, timeout=None)

    assert 40 < limited <= 50
    assert unlimited == b"None"


async def test_late_answer_is_an_error(toy: Any, socket_path: Path) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        await asyncio.Event().wait()
        return b""

    toy.answer = answer
    async with served(toy, socket_path), connect(socket_path) as channel:
        code, _ = await error_of(toy.call(channel, timeout=0.01))

    assert code == grpc.StatusCode.DEADLINE_EXCEEDED


async def test_service_that_ends_during_a_call_is_down(toy: Any, socket_path: Path) -> None:
    entered = asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        entered.set()
        await asyncio.Event().wait()
        return b""

    toy.answer = answer
    async with connect(socket_path) as channel:
        async with served(toy, socket_path):
            call = asyncio.ensure_future(toy.call(channel))
            async with asyncio.timeout(5):
                await entered.wait()
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call

    assert is_away(caught.value)


async def test_stop_lets_a_call_finish(toy: Any, socket_path: Path) -> None:
    entered, gate = asyncio.Event(), asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        entered.set()
        await gate.wait()
        return b"done"

    toy.answer = answer
    async with connect(socket_path) as channel:
        async with served(toy, socket_path, grace_s=5):
            call = asyncio.ensure_future(toy.call(channel))
            async with asyncio.timeout(5):
                await entered.wait()
            asyncio.get_running_loop().call_soon(gate.set)

        assert await call == b"done"


async def test_stop_ends_idle_streams_at_once(toy: Any, socket_path: Path) -> None:
    async with (
        connect(socket_path) as channel,
        asyncio.timeout(30),
        served(toy, socket_path, grace_s=60),
    ):
        await toy.call(channel)


@pytest.mark.parametrize("method", ["Stream", "Nothing"])
async def test_other_methods_are_refused(toy: Any, socket_path: Path, method: str) -> None:
    async with served(toy, socket_path), connect(socket_path) as channel:
        call: Any = channel.unary_unary(f"/{toy.NAME}/{method}")
        status = await error_of(call(b""))

    text = f"/toy.Toy/{method} is not a unary method"
    assert status == (grpc.StatusCode.UNIMPLEMENTED, text)


async def test_span_of_the_caller_reaches_the_method(toy: Any, socket_path: Path) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        return str(dict(context.invocation_metadata)["traceparent"]).encode()

    toy.answer = answer
    request = Request(method=f"/{toy.NAME}/Answer", traceparent=TRACEPARENT)
    async with served(toy, socket_path), connect_channel(socket_path) as channel:
        stream = CallsStub(channel).Open()
        await stream.write(request)

        assert await stream.read() == Response(payload=TRACEPARENT.encode())
