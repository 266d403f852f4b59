"""The port with the metrics of all services of a node.

gossip serves it. While gossip is down ipam does, so that a scraper still gets the metrics of all
others. Both have no privileges, because every host can reach this port.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from weave_model.errors import Conflict
from weave_runtime.network.http import NOT_FOUND, Page, PageServer
from weave_runtime.rpc.client import connect
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried

# The format that prometheus_client writes.
_FORMAT = "text/plain; version=0.0.4; charset=utf-8"
# A stand-in releases the port sooner.
_TRIES_BEFORE_WARNING = 20


class MetricsPort:
    """Serves the metrics of the given services, by name and address."""

    def __init__(self, address: str, services: Sequence[tuple[str, str]]) -> None:
        self._address = address
        self._services = services

    async def serve(self) -> None:
        """Serves until it is cancelled. Waits while another process uses the port."""
        backoff, tries, serving = Backoff(), 0, Retried("serve the metrics")
        while True:
            try:
                async with self._server():
                    serving.succeeded()
                    await asyncio.Event().wait()
            except Conflict as error:
                tries += 1
                if tries >= _TRIES_BEFORE_WARNING:
                    serving.failed(error)
            await asyncio.sleep(backoff.next_s())

    async def stand_in(self, socket_path: Path) -> None:
        """Serves whenever the service with this socket is down, until it is cancelled."""
        backoff = Backoff()
        async with connect(socket_path) as channel:
            stub: Any = health_pb2_grpc.HealthStub(channel)
            while True:
                with suppress(grpc.aio.AioRpcError):
                    watch = stub.Watch(health_pb2.HealthCheckRequest(), wait_for_ready=True)
                    # While the service is down, it does not answer the watch.
                    async with AsyncExitStack() as stack:
                        with suppress(Conflict):
                            await stack.enter_async_context(self._server())
                        await watch.read()
                    backoff.reset()
                    # The watch ends with the service.
                    while await watch.read() is not grpc.aio.EOF:
                        pass
                await asyncio.sleep(backoff.next_s())

    def _server(self) -> PageServer:
        return _AllMetrics(self._address, self._services)


class _AllMetrics(PageServer):
    def __init__(self, address: str, services: Sequence[tuple[str, str]]) -> None:
        super().__init__(address, option="--metrics-addr")
        self._services = services

    async def page(self, path: str) -> Page:
        if path != "/metrics":
            return NOT_FOUND
        # Imports h11. While gossip runs, ipam does not need it.
        from weave_runtime.metrics.gathering import gather

        return Page((await gather(self._services)).encode(), kind=_FORMAT)
