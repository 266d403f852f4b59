"""A client of the Kubernetes API server: requests and watches with JSON over HTTPS.

Each request opens a new connection. Requests are rare, and a new connection is never stale.
"""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from asyncio import sslproto
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TypeAlias, TypeVar
from urllib.parse import urlencode

from weave_kubernetes.answers import (
    ApiAway,
    ApiRefused,
    Object,
    Page,
    WatchEvent,
    check,
    page_of,
    parsed,
)
from weave_model.target import format_endpoint, parse_target
from weave_runtime.http_client import HttpError, Response, TooLong, send
from weave_runtime.reasons import words_of

# The client, and the types and errors that its callers need.
__all__ = ["ApiAway", "ApiClient", "ApiRefused", "Object", "Page", "WatchEvent", "with_query"]

ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
DEFAULT_PORT = 443
# An API server under load answers a small request within a second or two.
TIMEOUT_S = 10.0
# The server ends a watch after this time. The client then continues from the last version.
WATCH_S = 240
# Lists are read in pages, because some Node objects have tens of kilobytes.
MAX_OBJECT_BYTES = 8 << 20
PAGE_ITEMS = 250
# A watch may be silent for minutes. Keep-alive packets of the kernel detect a dead server.
_KEEPALIVE = {socket.TCP_KEEPIDLE: 15, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3}

# Otherwise asyncio keeps 256 KiB for each watch. A record of TLS has at most 16 KiB.
sslproto.SSLProtocol.max_size = 32 << 10

T = TypeVar("T")
# With the resource version to watch from.
Listed: TypeAlias = tuple[list[T], str]


class ApiClient:
    """Uses the service account of this pod. Any call may raise ApiAway and ApiRefused."""

    def __init__(self, host: str, port: int, account_dir: Path = ACCOUNT_DIR) -> None:
        self._host = host
        self._port = port
        self._account_dir = account_dir
        self._tls: tuple[bytes, ssl.SSLContext] | None = None

    @classmethod
    def in_cluster(cls, environ: Mapping[str, str], account_dir: Path = ACCOUNT_DIR) -> ApiClient:
        """Reads the address from a pod's environment. WEAVE_KUBE_API_SERVER replaces it."""
        given = environ.get("WEAVE_KUBE_API_SERVER")
        if given:
            try:
                target = parse_target(given, DEFAULT_PORT)
            except ValueError as error:
                raise ApiAway(f"WEAVE_KUBE_API_SERVER: {error}") from error
            return cls(target.host, target.port, account_dir)
        host = environ.get("KUBERNETES_SERVICE_HOST", "")
        port = environ.get("KUBERNETES_SERVICE_PORT", str(DEFAULT_PORT))
        if not host or not port.isdecimal():
            raise ApiAway(
                "this is not a pod of a Kubernetes cluster (KUBERNETES_SERVICE_HOST is not set); "
                "set WEAVE_KUBE_API_SERVER to host:port"
            )
        return cls(host, int(port), account_dir)

    async def request(
        self, method: str, path: str, body: Object | None = None, *, kind: str = "application/json"
    ) -> Object:
        """Sends a request and returns the object of the answer. `kind`: media type of the body."""
        return await self._request(method, path, body, kind, parsed)

    async def get(self, path: str, decode: Callable[[bytes], T]) -> T:
        """Sends a GET and decodes the answer. `decode` raises HttpError for invalid answers."""
        return await self._request("GET", path, None, "", decode)

    async def list(self, path: str) -> tuple[list[Object], str]:
        """All objects below a path, and the resource version from which to watch."""
        return await self.list_as(path, lambda item: item)

    async def list_as(self, path: str, parse: Callable[[Object], T]) -> Listed[T]:
        """Like `list`, but parses each object."""
        return await self.pages(path, lambda text: page_of(text, parse))

    async def pages(self, path: str, decode: Callable[[bytes], Page[T]]) -> Listed[T]:
        """Like `list`, but decodes page by page, so that only one page is in memory."""
        items: list[T] = []
        limit = PAGE_ITEMS
        query: dict[str, str] = {}
        while True:
            try:
                page = await self.get(with_query(path, query | {"limit": str(limit)}), decode)
            except ApiAway as error:
                # A tenant can write objects of a megabyte.
                if limit == 1 or not isinstance(error.__cause__, TooLong):
                    raise
                limit = max(1, limit // 4)
                continue
            items += page.items
            if not page.following:
                return items, page.version
            query["continue"] = page.following

    async def watch(self, path: str, version: str) -> AsyncIterator[bytes]:
        """Events after a version, one per line, until the server ends the watch.

        Raises ApiAway if the server does not end it in time: a server that hangs may still keep its
        connections alive.
        """
        latest = asyncio.get_running_loop().time() + WATCH_S + TIMEOUT_S
        query = {
            "watch": "1",
            "resourceVersion": version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(WATCH_S),
        }
        try:
            async with self._exchange("GET", with_query(path, query), None, "") as response:
                if response.status != 200:
                    check(response, await response.read_all(MAX_OBJECT_BYTES))
                lines = response.lines(MAX_OBJECT_BYTES)
                while True:
                    async with asyncio.timeout_at(latest):
                        line = await anext(lines, b"")
                    if not line:
                        return
                    yield line
        except (OSError, TimeoutError, HttpError) as error:
            raise self.away(error) from error

    def away(self, error: BaseException) -> ApiAway:
        """The error for a server that does not answer, or answers with invalid data."""
        place = format_endpoint(self._host, self._port)
        return ApiAway(f"the API server at {place} is unreachable: {words_of(error)}")

    async def _request(
        self, method: str, path: str, body: Object | None, kind: str, decode: Callable[[bytes], T]
    ) -> T:
        try:
            async with (
                asyncio.timeout(TIMEOUT_S),
                self._exchange(method, path, body, kind) as response,
            ):
                answer = await response.read_all(MAX_OBJECT_BYTES)
                check(response, answer)
                return decode(answer)
        except (OSError, TimeoutError, HttpError) as error:
            raise self.away(error) from error

    @asynccontextmanager
    async def _exchange(
        self, method: str, path: str, body: Object | None, kind: str
    ) -> AsyncIterator[Response]:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(
                self._host, self._port, ssl=self._context(), server_hostname=self._host
            )
        try:
            _keep_alive(writer)
            async with asyncio.timeout(TIMEOUT_S):
                headers, payload = self._headers(), b""
                if body is not None:
                    headers["Content-Type"] = kind
                    payload = json.dumps(body).encode()
                response = await send(reader, writer, method, path, headers, payload)
            yield response
        finally:
            writer.transport.abort()

    def _headers(self) -> dict[str, str]:
        return {
            "Host": format_endpoint(self._host, self._port),
            # Kubernetes replaces the token every hour, so the file is read each time.
            "Authorization": f"Bearer {self._read('token').decode().strip()}",
            "Accept": "application/json",
            "User-Agent": "weave-net",
        }

    def _context(self) -> ssl.SSLContext:
        authority = self._read("ca.crt")
        if self._tls is None or self._tls[0] != authority:
            try:
                context = ssl.create_default_context(cadata=authority.decode())
            except (ssl.SSLError, ValueError) as error:
                raise ApiAway(f"{self._account_dir / 'ca.crt'} is not a certificate") from error
            # From Python 3.13 on it refuses a CA without key usage, which Kubernetes accepts.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            self._tls = (authority, context)
        return self._tls[1]

    def _read(self, name: str) -> bytes:
        path = self._account_dir / name
        try:
            return path.read_bytes()
        except OSError as error:
            raise ApiAway(f"{path} cannot be read: {error.strerror}") from error


def with_query(path: str, query: Mapping[str, str]) -> str:
    """Adds fields to the query of a path."""
    return f"{path}{'&' if '?' in path else '?'}{urlencode(query)}"


def _keep_alive(writer: asyncio.StreamWriter) -> None:
    raw = writer.get_extra_info("socket")
    with suppress(OSError):
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, seconds in _KEEPALIVE.items():
            raw.setsockopt(socket.IPPROTO_TCP, option, seconds)
