"""Serves the unary methods of a process over streams that stay open."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

import grpc
from google.protobuf.message import DecodeError

from weave.calls.v1.calls_pb2 import Request, Response
from weave.calls.v1.calls_pb2_grpc import CallsServicer
from weave_runtime.observability import telemetry

_STOPPING = "the server is stopping"


class Refusal(grpc.aio.AbortError):
    """The failure of a call, as its caller gets it."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.code, self.details = code, details


class Context:
    """The part of gRPC's context that methods use. It also describes the call to an interceptor."""

    def __init__(self, request: Request) -> None:
        self.method = request.method
        self.invocation_metadata = [(telemetry.METADATA_KEY, request.traceparent)]
        self._end: float | None = None
        if request.HasField("timeout_s"):
            self._end = asyncio.get_running_loop().time() + request.timeout_s

    def time_remaining(self) -> float | None:
        """The seconds that the caller still waits. None: it has no limit."""
        if self._end is None:
            return None
        return max(0.0, self._end - asyncio.get_running_loop().time())

    async def abort(self, code: grpc.StatusCode, details: str = "") -> NoReturn:
        """Ends the call."""
        raise Refusal(code, details)


class OpenCalls(CallsServicer):
    """Implements weave.calls.v1.Calls. `find` returns the handler of a method, or None."""

    def __init__(self, find: Callable[[Context], Awaitable[Any]]) -> None:
        self._find = find
        # Streams without a running call.
        self._idle: set[asyncio.Task[Any]] = set()
        self._is_ending = False

    def end(self) -> None:
        """Ends all streams. Those with a running call end after its response."""
        self._is_ending = True
        for task in self._idle:
            task.cancel()

    async def Open(  # type: ignore[override]  # noqa: N802 - gRPC also takes a coroutine that writes
        self, _requests: Any, context: Any
    ) -> None:
        """See the proto."""
        task = asyncio.current_task()
        assert task
        try:
            while not self._is_ending:
                self._idle.add(task)
                request = await context.read()
                self._idle.discard(task)
                if not isinstance(request, Request):
                    return
                await context.write(await self._answer(request))
        except asyncio.CancelledError:
            if not self._is_ending or context.cancelled():
                raise
        finally:
            self._idle.discard(task)
        await context.abort(grpc.StatusCode.UNAVAILABLE, _STOPPING)

    async def _answer(self, request: Request) -> Response:
        context = Context(request)
        try:
            async with asyncio.timeout(context.time_remaining()):
                payload = await _result(await self._find(context), request.payload, context)
        except Refusal as refusal:
            return Response(code=refusal.code.value[0], details=refusal.details)
        except TimeoutError:
            code = grpc.StatusCode.DEADLINE_EXCEEDED
            return Response(code=code.value[0], details="no answer in time")
        return Response(payload=payload)


async def _result(handler: Any, payload: bytes, context: Context) -> bytes:
    if handler is None or handler.unary_unary is None:
        raise Refusal(grpc.StatusCode.UNIMPLEMENTED, f"{context.method} is not a unary method")
    read, write = handler.request_deserializer, handler.response_serializer
    try:
        request = read(payload) if read else payload
    except DecodeError as error:
        raise Refusal(grpc.StatusCode.INTERNAL, f"unreadable request: {error}") from error
    answer = await handler.unary_unary(request, context)
    return bytes(write(answer) if write else answer)
