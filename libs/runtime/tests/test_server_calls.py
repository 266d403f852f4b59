"""Errors, cancellation and the end of calls at a gRPC server."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from libs.runtime.tests.test_server import error_of, until_error
from weave_model.errors import Absent, Conflict
from weave_runtime.rpc.client import MAX_MESSAGE_BYTES, connect
from weave_runtime.rpc.server import Server
from weave_runtime.testing import serving


async def test_domain_error_reaches_the_caller_as_its_code(
    toy: Any, caplog: pytest.LogCaptureFixture
) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        raise Absent("no sandbox 17")

    toy.answer = answer
    async with serving(toy.register, toy) as channel:
        status = await error_of(toy.call(channel))

    assert status == (grpc.StatusCode.NOT_FOUND, "no sandbox 17")
    assert not [record for record in caplog.records if record.levelno >= logging.INFO]


async def test_unexpected_error_is_internal_and_logged_once(
    toy: Any, caplog: pytest.LogCaptureFixture
) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        raise KeyError("oops")

    toy.answer = answer
    async with serving(toy.register, toy) as channel:
        status = await error_of(toy.call(channel))

    assert status == (grpc.StatusCode.INTERNAL, "KeyError: 'oops'")
    (record,) = [record for record in caplog.records if record.levelno >= logging.INFO]
    assert record.message == "call failed unexpectedly"
    assert record.exc_info


async def test_abort_of_a_handler_passes(toy: Any, caplog: pytest.LogCaptureFixture) -> None:
    async def answer(request: bytes, context: Any) -> bytes:
        await context.abort(grpc.StatusCode.DATA_LOSS, "by hand")
        raise AssertionError("not reached")

    toy.answer = answer
    async with serving(toy.register, toy) as channel:
        status = await error_of(toy.call(channel))

    assert status == (grpc.StatusCode.DATA_LOSS, "by hand")
    assert not [record for record in caplog.records if record.levelno >= logging.INFO]


async def test_error_in_a_stream_follows_the_messages_before_it(toy: Any) -> None:
    async def stream(request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield b"first"
        raise Conflict("fenced")

    toy.stream = stream
    async with serving(toy.register, toy) as channel:
        call = toy.watch(channel)
        first = await call.read()
        status = await error_of(call.read())

    assert first == b"first"
    assert status == (grpc.StatusCode.FAILED_PRECONDITION, "fenced")


async def test_cancelled_call_is_cancelled_in_its_handler(toy: Any) -> None:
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
    async with serving(toy.register, toy) as channel:
        call = toy.call(channel)
        async with asyncio.timeout(5):
            await entered.wait()
        call.cancel()

        async with asyncio.timeout(5):
            await was_cancelled.wait()


async def test_cancelled_stream_closes_its_handler(toy: Any) -> None:
    async with serving(toy.register, toy) as channel:
        call = toy.watch(channel)
        await call.read()
        call.cancel()

        async with asyncio.timeout(5):
            await toy.was_ended.wait()


async def test_stop_lets_a_call_finish(toy: Any, socket_path: Path) -> None:
    entered, gate = asyncio.Event(), asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        entered.set()
        await gate.wait()
        return b"done"

    toy.answer = answer
    server = Server(socket_path, ready=str, grace_s=5)
    server.add(toy.register, toy)

    async with connect(socket_path) as channel:
        async with server:
            call = toy.call(channel, wait_for_ready=True)
            async with asyncio.timeout(5):
                await entered.wait()
            asyncio.get_running_loop().call_soon(gate.set)

        assert await call == b"done"


async def test_stop_does_not_wait_for_streams(toy: Any, socket_path: Path) -> None:
    server = Server(socket_path, ready=str, grace_s=60)
    server.add(toy.register, toy)

    async with connect(socket_path) as channel:
        async with asyncio.timeout(10), server:
            call = toy.watch(channel, timeout=None, wait_for_ready=True)
            await call.read()
        code, _ = await error_of(call.read())

    assert code == grpc.StatusCode.UNAVAILABLE
    assert toy.was_ended.is_set()


async def test_stop_ends_a_stream_that_is_sending(toy: Any, socket_path: Path) -> None:
    async def stream(request: bytes, context: Any) -> AsyncIterator[bytes]:
        while True:
            yield bytes(100)

    toy.stream = stream
    server = Server(socket_path, ready=str, grace_s=60)
    server.add(toy.register, toy)

    async with asyncio.timeout(10), connect(socket_path) as channel:
        call = toy.watch(channel, timeout=None, wait_for_ready=True)
        async with server:
            await call.read()
            reading = asyncio.ensure_future(until_error(call))
        code = await reading

    assert code == grpc.StatusCode.UNAVAILABLE


async def test_message_beyond_the_limit_is_refused(toy: Any) -> None:
    async with serving(toy.register, toy) as channel:
        code, _ = await error_of(toy.call(channel, bytes(MAX_MESSAGE_BYTES + 1)))

    assert code == grpc.StatusCode.RESOURCE_EXHAUSTED
