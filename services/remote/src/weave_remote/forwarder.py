"""Passes the calls of remote clients on to the services of this node, if they are allowed."""

from __future__ import annotations

import functools
import logging
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Protocol

import grpc

from weave_remote.core.access import Access, Client, Method
from weave_remote.interfaces import interfaces, is_why, request_text
from weave_runtime.rpc.client import connect, time_left

# For a call without a deadline. No call of a service needs more.
LONGEST_CALL_S = 300.0

log = logging.getLogger(__name__)


class Registry(Protocol):
    """What generated code calls to add a service."""

    def add_generic_rpc_handlers(self, handlers: list[Any]) -> None: ...


class Forwarder:
    """Offers all RPCs of this node's services. The caller must close it."""

    def __init__(
        self, run_dir: Path, access: Access, client: Callable[[str], Client | None]
    ) -> None:
        self._run_dir = run_dir
        self._access = access
        self._client = client
        self._channels: dict[str, grpc.aio.Channel] = {}

    def register(self, registry: Registry) -> None:
        """Adds a handler for each RPC. Messages stay bytes."""
        for name, methods in interfaces():
            handlers = {method.path.rpartition("/")[2]: self._handler(method) for method in methods}
            registry.add_generic_rpc_handlers(
                [grpc.method_handlers_generic_handler(name, handlers)]
            )

    async def close(self) -> None:
        """Closes the connections to the services."""
        for channel in self._channels.values():
            await channel.close()

    def _handler(self, method: Method) -> Any:
        if method.is_stream:
            return grpc.unary_stream_rpc_method_handler(functools.partial(self._stream, method))
        return grpc.unary_unary_rpc_method_handler(functools.partial(self._call, method))

    async def _call(self, method: Method, request: bytes, context: Any) -> bytes:
        client = await self._admit(method, request, context)
        ask: Any = self._channel(method).unary_unary(method.path)
        call = ask(request, timeout=time_left(context, LONGEST_CALL_S))
        if method.is_read_only:
            return bytes(await call)
        try:
            return bytes(await call)
        finally:
            # After a cancellation the service may or may not have done it.
            code = (await call.code()).name if call.done() else "CANCELLED"
            log.info(
                "forwarded a change of a remote client",
                extra=_fields(client, method)
                | {"request": request_text(method, request), "result": code},
            )

    async def _stream(self, method: Method, request: bytes, context: Any) -> AsyncIterator[bytes]:
        client = await self._admit(method, request, context)
        ask: Any = self._channel(method).unary_stream(method.path)
        with self._access.stream(client):
            call = ask(request, timeout=context.time_remaining())
            try:
                # Some services tell with it that the stream misses nothing from now on.
                await call.initial_metadata()
                await context.send_initial_metadata(())
                async for message in call:
                    yield message
            finally:
                call.cancel()

    async def _admit(self, method: Method, request: bytes, context: Any) -> Client:
        """Ends the call if the client may not make it."""
        client = self._client(context.peer())
        if client is None:
            await context.abort(
                grpc.StatusCode.UNAUTHENTICATED, "on this node, call the socket of the service"
            )
        assert client
        if self._access.is_too_fast(client, time.monotonic()):
            await context.abort(
                grpc.StatusCode.RESOURCE_EXHAUSTED, f"{client.name} makes too many calls a second"
            )
        if refusal := self._access.refusal(client, method, is_why=is_why(method, request)):
            log.warning("refused a call of a remote client", extra=_fields(client, method))
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, refusal)
        return client

    def _channel(self, method: Method) -> grpc.aio.Channel:
        if method.service not in self._channels:
            self._channels[method.service] = connect(self._run_dir / method.service / "api.sock")
        return self._channels[method.service]


def _fields(client: Client, method: Method) -> dict[str, str]:
    return {"client": client.name, "address": client.address, "method": method.path[1:]}
