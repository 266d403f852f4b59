"""Creates all parts and connects them."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncIterator

from weave_remote.certificates import Certificates
from weave_remote.config import Config
from weave_remote.connections import Connections
from weave_remote.core.access import Access
from weave_remote.forwarder import Forwarder
from weave_remote.listener import Listener
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.server import Server

# The limits of each connection. Clients connect again by themselves.
LIMITS = {
    "grpc.max_concurrent_streams": 32,
    "grpc.max_receive_message_length": 1 << 20,
    # So a certificate that has expired or was withdrawn is of no use after this time.
    "grpc.max_connection_age_ms": 3600_000,
    # For calls that have begun.
    "grpc.max_connection_age_grace_ms": 300_000,
    "grpc.max_connection_idle_ms": 600_000,
    # Finds clients that have gone without a word.
    "grpc.keepalive_time_ms": 60_000,
    "grpc.keepalive_timeout_ms": 20_000,
}

log = logging.getLogger(__name__)


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the supervisor says stop. Raises DomainError if it cannot start."""
    async with serving(config):
        supervisor.start("certificates", Certificates(config.certificate_dir).keep_checking())
        await supervisor.stopped()


@contextlib.asynccontextmanager
async def serving(config: Config) -> AsyncIterator[Listener]:
    """Serves remote clients inside `async with`."""
    certificates = Certificates(config.certificate_dir)
    if problem := certificates.problem():
        # Other containers of the pod do not depend on this one, so it waits for the files.
        log.warning("%s; remote clients are refused until then", problem)
    connections = Connections(config.socket_path)
    listener = Listener(config.listen_addr, certificates, connections.join)
    access = Access(config.administrators, answers_why=config.answers_why)
    forwarder = Forwarder(config.run_dir, access, connections.client)
    server = Server(config.socket_path, group=config.socket_group, ready=str, options=LIMITS)
    server.add(lambda part, registry: part.register(registry), forwarder)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(forwarder.close)
        await stack.enter_async_context(listener)
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(
                config.http_addr,
                ready=str,
                warnings=lambda: filter(None, [certificates.problem(), certificates.warning()]),
            )
            await stack.enter_async_context(http)
        yield listener
