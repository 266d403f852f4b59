"""Runs a gRPC server on a unix socket, with health checks, reflection and a graceful stop."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from types import MappingProxyType
from typing import Any, Self, TypeVar

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from weave_model.errors import Conflict, NotReady
from weave_runtime.observability import telemetry
from weave_runtime.rpc import reflection
from weave_runtime.rpc.client import MESSAGE_LIMITS
from weave_runtime.rpc.lost_callers import caller_was_there
from weave_runtime.rpc.sockets import claim_socket, give_to_group, only_for_group
from weave_runtime.rpc.status import status_of
from weave_runtime.tasks.pulse import pulse

S = TypeVar("S")

GRACE_S = 2.0
# How soon a health watch reports a change. Check always asks the service.
_HEALTH_PERIOD_S = 1.0
_STOPPING = "the server is stopping"

log = logging.getLogger(__name__)
for _logger in (log, logging.getLogger("grpc._cython.cygrpc")):
    _logger.addFilter(caller_was_there)


class Server:
    """A gRPC server on a unix socket. Add services, then `async with` it.

    `ready` returns why the services cannot work, or an empty text. Each health check of a service
    calls it. A check with an empty name is about the process, which is healthy when it answers.
    `options` are gRPC's, for example limits of connections.
    """

    def __init__(
        self,
        socket_path: Path,
        *,
        group: str = "",
        ready: Callable[[], str],
        grace_s: float = GRACE_S,
        options: Mapping[str, int] = MappingProxyType({}),
    ) -> None:
        self._path = socket_path
        self._group = group
        self._grace_s = grace_s
        self._boundary = _Boundary()
        self._names: list[str] = []
        self._server = grpc.aio.server(
            interceptors=[self._boundary], options=[*(dict(MESSAGE_LIMITS) | dict(options)).items()]
        )
        self.add(health_pb2_grpc.add_HealthServicer_to_server, _Health(self._names, ready))

    def add(
        self, register: Callable[[S, Any], None], servicer: S, *, is_listed: bool = True
    ) -> None:
        """Adds a service: `server.add(add_GreeterServicer_to_server, Greeter())`. Reflection and
        health checks do not name it if `is_listed` is false."""
        names = self._names if is_listed else []
        register(servicer, _Registry(self._server, names))

    async def __aenter__(self) -> Self:
        """Listens. Raises Conflict or Invalid with the path of the socket."""
        claim_socket(self._path)
        names = (*self._names, reflection.SERVICE_NAME)
        self._server.add_generic_rpc_handlers((reflection.Reflection(names),))
        try:
            with only_for_group():
                self._server.add_insecure_port(f"unix://{self._path.absolute()}")
        except RuntimeError as error:
            raise Conflict(f"socket {self._path} cannot be bound: {error}") from error
        give_to_group(self._path, self._group)
        await self._server.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Ends streams at once. Other calls may finish within the grace period."""
        self._boundary.end_streams()
        await self._server.stop(self._grace_s)


class _Registry:
    """Passed to generated code instead of the server, to learn the names of its services."""

    def __init__(self, server: grpc.aio.Server, names: list[str]) -> None:
        self._server = server
        self._names = names

    def add_generic_rpc_handlers(self, handlers: Sequence[Any]) -> None:
        self._names += [handler.service_name() for handler in handlers]
        self._server.add_generic_rpc_handlers(handlers)

    def add_registered_method_handlers(self, name: str, handlers: dict[str, Any]) -> None:
        self._server.add_registered_method_handlers(name, handlers)


class _Health(health_pb2_grpc.HealthServicer):
    def __init__(self, names: Iterable[str], ready: Callable[[], str]) -> None:
        self._names = names
        self._ready = ready

    async def Check(self, request: Any, context: Any) -> Any:  # noqa: N802
        if request.service and request.service not in self._names:
            await context.abort(grpc.StatusCode.NOT_FOUND, f"unknown service {request.service}")
        return self._answer(request.service)

    async def Watch(self, request: Any, context: Any) -> AsyncIterator[Any]:  # noqa: ARG002, N802
        last = None
        while True:
            answer = self._answer(request.service)
            if answer != last:
                last = answer
                yield answer
            if not request.service:
                # The health of the process never changes. Only its end ends the watch.
                await asyncio.Event().wait()
            await pulse(_HEALTH_PERIOD_S)

    def _answer(self, name: str) -> Any:
        answer = health_pb2.HealthCheckResponse
        if name and name not in self._names:
            return answer(status=answer.SERVICE_UNKNOWN)
        return answer(status=answer.NOT_SERVING if name and self._ready() else answer.SERVING)


class _Boundary(grpc.aio.ServerInterceptor):
    """Wraps every RPC: turns errors into codes, opens a span, and ends streams at a stop."""

    def __init__(self) -> None:
        # Queries of traces can select this scope, so it does not follow the name of the module.
        self._tracer = telemetry.tracer("weave_runtime.server")
        # Streams that wait for their handler. A stream that is sending must not be cancelled: gRPC
        # would then send no status and wait for the caller until the end of the grace period.
        self._waiting: set[asyncio.Task[Any]] = set()
        self._is_ending = False

    def end_streams(self) -> None:
        """Ends all streams with UNAVAILABLE. Otherwise they would use up the grace period."""
        self._is_ending = True
        for task in self._waiting:
            task.cancel()

    async def intercept_service(self, continuation: Any, details: Any) -> Any:
        handler = await continuation(details)
        if handler is None or handler.request_streaming:
            return handler
        if handler.response_streaming:
            return handler._replace(unary_stream=self._streaming(handler, details.method))
        parent = telemetry.parent_in(details.invocation_metadata)
        return handler._replace(unary_unary=self._unary(handler, details.method, parent))

    def _unary(self, handler: Any, method: str, parent: str) -> Any:
        async def call(request: Any, context: Any) -> Any:
            try:
                with self._tracer.span(method, parent=parent):
                    return await handler.unary_unary(request, context)
            except Exception as error:  # noqa: BLE001 - the RPC boundary
                await self._abort(context, method, error)

        return call

    def _streaming(self, handler: Any, method: str) -> Any:
        async def call(request: Any, context: Any) -> AsyncIterator[Any]:
            task = asyncio.current_task()
            assert task
            self._waiting.add(task)
            try:
                async with aclosing(handler.unary_stream(request, context)) as responses:
                    async for response in responses:
                        self._waiting.discard(task)
                        yield response
                        if self._is_ending:
                            raise NotReady(_STOPPING)
                        self._waiting.add(task)
            except asyncio.CancelledError:
                if self._is_ending and not context.cancelled():
                    await context.abort(grpc.StatusCode.UNAVAILABLE, _STOPPING)
                raise
            except Exception as error:  # noqa: BLE001 - the RPC boundary
                await self._abort(context, method, error)
            finally:
                self._waiting.discard(task)

        return call

    async def _abort(self, context: Any, method: str, error: Exception) -> None:
        if isinstance(error, grpc.aio.AbortError):
            raise error
        status = status_of(error)
        if status is None:
            log.error("call failed unexpectedly", extra={"method": method}, exc_info=error)
            status = grpc.StatusCode.INTERNAL, f"{type(error).__name__}: {error}"
        await context.abort(*status)
