"""Accepts connections of remote clients and checks their certificates.

gRPC's own TLS does not report refused certificates, and this process logs each of them. So HTTP/2
begins only after the certificate was checked.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable, Coroutine
from ipaddress import IPv6Address
from typing import Any, Self

from weave_model.errors import Conflict, DomainError
from weave_model.target import format_endpoint
from weave_remote.certificates import Certificates
from weave_remote.core.access import Client, client_name
from weave_remote.tls import TlsStream
from weave_runtime.configuration.addresses import split_port
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

# Beyond this the oldest handshake is cancelled, because any host can begin one. A client needs a
# few milliseconds for it.
MAX_HANDSHAKES = 64
HANDSHAKE_TIMEOUT_S = 5.0
# The pause when the process has no file descriptors or memory left.
_PAUSE_S = 1.0

log = logging.getLogger(__name__)
# An unknown host may try again and again.
log.addFilter(once_per(60))


class Listener:
    """Passes each client with a valid certificate to `serve`. Listens inside `async with`."""

    def __init__(
        self,
        address: str,
        certificates: Certificates,
        serve: Callable[[Client, TlsStream], Awaitable[None]],
    ) -> None:
        self._address = address
        self._certificates = certificates
        self._serve = serve
        # With the host of the client. Oldest first.
        self._handshakes: dict[asyncio.Task[Any], str] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._listening: socket.socket | None = None

    @property
    def port(self) -> int:
        """The port in use. It differs from the configured one only if that is 0."""
        assert self._listening
        return int(self._listening.getsockname()[1])

    async def __aenter__(self) -> Self:
        """Raises Conflict with the address."""
        host, port = split_port(self._address)
        is_dual = not host and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if is_dual or ":" in host else socket.AF_INET
        try:
            self._listening = socket.create_server(
                (host, port), family=family, dualstack_ipv6=is_dual
            )
        except OSError as error:
            raise Conflict(f"cannot listen on {self._address}: {error.strerror}") from error
        self._listening.setblocking(False)
        self._start(self._accept(self._listening))
        return self

    async def __aexit__(self, *_: object) -> None:
        """Closes all connections."""
        assert self._listening
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        self._listening.close()

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _accept(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        accepting = Retried("accept connections")
        while True:
            try:
                connection, address = await loop.sock_accept(listening)
            except ConnectionError:
                continue
            except OSError as error:
                accepting.failed(error)
                await asyncio.sleep(_PAUSE_S)
                continue
            accepting.succeeded()
            host = _plain(address[0])
            task = self._start(self._handle(connection, host, address[1]))
            task.add_done_callback(functools.partial(self._end, connection))
            self._handshakes[task] = host
            if len(self._handshakes) > MAX_HANDSHAKES:
                self._end_oldest_handshake()
            # `sock_accept` does not wait while there are connections, so other tasks need a turn.
            await asyncio.sleep(0)

    def _end_oldest_handshake(self) -> None:
        oldest = next(iter(self._handshakes))
        host = self._handshakes.pop(oldest)
        oldest.cancel()
        _log_refusal(host, f"more than {MAX_HANDSHAKES} TLS handshakes at the same time")

    def _end(self, connection: socket.socket, task: asyncio.Task[None]) -> None:
        self._handshakes.pop(task, None)
        # A task that is cancelled before it begins closes nothing.
        connection.close()

    async def _handle(self, connection: socket.socket, host: str, port: int) -> None:
        try:
            context = self._certificates.context()
            stream = TlsStream(*await asyncio.open_connection(sock=connection), context)
            try:
                async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                    name = client_name(await stream.handshake())
                if task := asyncio.current_task():
                    self._handshakes.pop(task, None)
                client = Client(name, format_endpoint(host, port))
                # Without the port: a client that connects all the time must not fill the log.
                log.info("connected", extra={"client": name, "address": host})
                await self._serve(client, stream)
            finally:
                await stream.close()
        except (DomainError, OSError, ValueError) as error:
            _log_refusal(host, _reason(error))


def _log_refusal(host: str, reason: str) -> None:
    log.warning("refused a connection", extra={"address": host, "reason": reason})


def _plain(host: str) -> str:
    """An IPv4 address that came to an IPv6 socket, in its own form."""
    if ":" in host and (four := IPv6Address(host.partition("%")[0]).ipv4_mapped):
        return str(four)
    return host


def _reason(error: Exception) -> str:
    match error:
        case ssl.SSLCertVerificationError():
            return f"the certificate of the client is not valid: {error.verify_message}"
        case ssl.SSLError():
            what = (error.reason or str(error)).lower().replace("_", " ")
            return f"the TLS handshake failed: {what}"
        case TimeoutError():
            return f"no TLS handshake within {HANDSHAKE_TIMEOUT_S:g} s"
        case _:
            return str(error)
