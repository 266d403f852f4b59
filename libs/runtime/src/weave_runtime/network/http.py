"""Serves HTTP/1.1, one request for each connection: health, readiness, metrics and other pages."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from http import HTTPStatus
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, NamedTuple, Self

import h11

from weave_model.errors import Conflict, Invalid
from weave_model.problem import Problem
from weave_runtime.configuration.addresses import split_port
from weave_runtime.tasks.retried import failures

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

# A probe sends about 150 bytes.
_MAX_HEAD_BYTES = 8192
# Beyond this the oldest connection is closed, because any local user can open idle connections. The
# limit is greater than the kernel's queue, so a new connection always has time to send its request.
_MAX_CONNECTIONS = 256
# A request arrives together with its connection.
_HEAD_TIMEOUT_S = 2.0
_ANSWER_TIMEOUT_S = 5.0
_TEXT = "text/plain; charset=utf-8"


class Page(NamedTuple):
    """An answer to a request."""

    body: bytes
    status: HTTPStatus = HTTPStatus.OK
    kind: str = _TEXT


NOT_FOUND = Page(b"not found\n", HTTPStatus.NOT_FOUND)


class Limits(NamedTuple):
    """Bounds one request. Without `body_bytes`, the body of a request is not read."""

    read_s: float
    answer_s: float | None = None
    body_bytes: int = 0


class PageServer(ABC):
    """Serves pages on `host:port` inside `async with`."""

    def __init__(self, address: str, *, option: str, head_timeout_s: float | None = None) -> None:
        self._limits = Limits(head_timeout_s or _HEAD_TIMEOUT_S, _ANSWER_TIMEOUT_S)
        try:
            host, self._port = split_port(address)
        except ValueError as error:
            raise Invalid(f"{option} {address}: {error}") from error
        self._host = host or None
        self._name = f"{option} {address}"
        # Oldest first.
        self._open: dict[asyncio.StreamWriter, None] = {}
        self._server: asyncio.Server | None = None

    @abstractmethod
    async def page(self, path: str) -> Page:
        """The page with this path."""

    @property
    def port(self) -> int:
        """The port in use. It differs from the configured one only if that is 0."""
        assert self._server
        return int(self._server.sockets[0].getsockname()[1])

    async def __aenter__(self) -> Self:
        """Listens. Raises Conflict with the address and the option."""
        try:
            self._server = await self._listen()
        except OSError as error:
            raise Conflict(f"cannot listen on {self._name}: {error.strerror}") from error
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stops listening. Running requests end within their time limit."""
        assert self._server
        # asyncio needs another turn for a connection that it has just accepted. If the server is
        # closed by then, that socket stays open.
        try:
            for listener in self._server.sockets:
                asyncio.get_running_loop().remove_reader(listener.fileno())
            await asyncio.sleep(0)
        finally:
            self._server.close()

    async def _listen(self) -> asyncio.Server:
        server = await self._bind()
        try:
            await server.start_serving()
        except BaseException:
            # Also after a cancellation, or the port would stay taken.
            server.close()
            raise
        return server

    async def _bind(self) -> asyncio.Server:
        start = partial(
            asyncio.start_server, self._serve, limit=_MAX_HEAD_BYTES, start_serving=False
        )
        try:
            address = str(IPv4Address(self._host or ""))
        except ValueError:
            return await start(self._host, self._port)
        # uvloop would start four threads to resolve this address, and keep them.
        return await start(sock=socket.create_server((address, self._port)))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._open[writer] = None
        if len(self._open) > _MAX_CONNECTIONS:
            oldest = next(iter(self._open))
            del self._open[oldest]
            oldest.transport.abort()
        try:
            await exchange(reader, writer, lambda head, _: self._page_of(head), self._limits)
        finally:
            self._open.pop(writer, None)

    async def _page_of(self, request: h11.Request) -> Page:
        if request.method not in (b"GET", b"HEAD"):
            return Page(b"GET and HEAD only\n", HTTPStatus.METHOD_NOT_ALLOWED)
        return await self.page(request.target.decode("latin-1").partition("?")[0])


async def exchange(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    answer: Callable[[h11.Request, bytes], Awaitable[Page]],
    limits: Limits,
) -> None:
    """Reads one request, sends what `answer` gives for its head and body, and closes."""
    connection, method = h11.Connection(h11.SERVER), b""
    try:
        try:
            async with asyncio.timeout(limits.read_s):
                request, body = await _read(connection, reader, limits.body_bytes)
        except h11.RemoteProtocolError as error:
            page = Page(f"{error}\n".encode(), HTTPStatus.BAD_REQUEST)
        else:
            method = request.method
            async with asyncio.timeout(limits.answer_s):
                page = await answer(request, body)
        writer.write(b"".join(connection.send(event) or b"" for event in _events(page, method)))
        await asyncio.wait_for(writer.drain(), limits.answer_s)
    except TimeoutError, OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError:
        pass  # the client has closed the connection or sent an invalid request
    finally:
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()


async def _read(
    connection: h11.Connection, reader: asyncio.StreamReader, body_bytes: int
) -> tuple[h11.Request, bytes]:
    connection.receive_data(await reader.readuntil(b"\r\n\r\n"))
    request, body = connection.next_event(), b""
    assert isinstance(request, h11.Request)
    while body_bytes and not isinstance(event := connection.next_event(), h11.EndOfMessage):
        if isinstance(event, h11.Data):
            body += event.data
        else:
            connection.receive_data(await reader.read(1 << 16))
        if len(body) > body_bytes:
            raise h11.RemoteProtocolError(f"the body has more than {body_bytes} bytes")
    return request, body


def _events(page: Page, method: bytes) -> Iterator[h11.Event]:
    headers = {
        "Content-Type": page.kind,
        "Content-Length": str(len(page.body)),
        "Connection": "close",
    }
    status = page.status
    yield h11.Response(status_code=status, reason=status.phrase, headers=list(headers.items()))
    if method != b"HEAD":
        yield h11.Data(page.body)
    yield h11.EndOfMessage()


class HttpServer(PageServer):
    """Serves /healthz, /readyz, /failures and /metrics of one service.

    `ready` returns why the service is not ready, or an empty text. `warnings` are shown below that
    and do not change the status.

    `metrics` is called at the first scrape, so that a service imports prometheus_client only then.
    Without it, /metrics has only those of the process.

    `problems` returns the service's part of the node's list. It must not wait for anything.
    """

    def __init__(
        self,
        address: str,
        *,
        ready: Callable[[], str],
        warnings: Callable[[], Iterable[str]] = tuple,
        metrics: Callable[[], Collector] | None = None,
        problems: Callable[[], Iterable[Problem]] = tuple,
    ) -> None:
        super().__init__(address, option="--http-addr")
        self._ready = ready
        self._warnings = warnings
        self._metrics = metrics
        self._problems = problems
        self._scrape: Callable[[], Page] | None = None

    async def page(self, path: str) -> Page:
        if path == "/healthz":
            return Page(b"ok\n")
        if path == "/readyz":
            reason = self._ready()
            status = HTTPStatus.SERVICE_UNAVAILABLE if reason else HTTPStatus.OK
            lines = [reason or "ok", *(f"warning: {each}" for each in self._warnings())]
            return Page("".join(f"{line}\n" for line in lines).encode(), status)
        if path == "/failures":
            return Page("".join(f"{each}\n" for each in failures()).encode())
        if path == "/metrics":
            if self._scrape is None:
                self._scrape = _scraper(self._metrics() if self._metrics else None, self._problems)
            return self._scrape()
        return NOT_FOUND


def _scraper(
    collector: Collector | None, problems: Callable[[], Iterable[Problem]]
) -> Callable[[], Page]:
    from prometheus_client import CONTENT_TYPE_LATEST, REGISTRY, Gauge, generate_latest
    from prometheus_client.registry import CollectorRegistry

    registry = CollectorRegistry()
    if collector is not None:
        registry.register(collector)
    text = "Writes, repairs and checks that keep failing."
    Gauge("weave_service_failures", text, registry=registry).set_function(lambda: len(failures()))
    text = "Entries in the list of problems that `weave status` prints."
    listed = Gauge("weave_problems", text, ["severity", "kind"], registry=registry)

    def scrape() -> Page:
        listed.clear()
        # A healthy service has a series, too.
        listed.labels("error", "")
        for each in problems():
            listed.labels(each.severity.name.lower(), each.kind).inc()
        return Page(generate_latest(REGISTRY) + generate_latest(registry), kind=CONTENT_TYPE_LATEST)

    return scrape
