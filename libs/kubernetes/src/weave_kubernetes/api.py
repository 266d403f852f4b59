"""A client of the Kubernetes API server: requests and watches with JSON over HTTPS.

Like client-go it keeps its connection, accepts gzip, and waits as long as `Retry-After` says.
"""

from __future__ import annotations

import asyncio
import json
import random
import re
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from pathlib import Path
from typing import TypeAlias, TypeVar
from urllib.parse import urlencode

from weave_kubernetes.answers import (
    AnswerTooLong,
    ApiAway,
    ApiRefused,
    Object,
    Page,
    WatchEvent,
    check,
    page_of,
    parsed,
)
from weave_kubernetes.connections import Spare, connect
from weave_model.target import format_endpoint, parse_target
from weave_runtime.network.http_client import HttpError, Response, TooLong, send
from weave_runtime.network.reasons import words_of

# The client, and the types and errors that its callers need.
__all__ = ["ApiAway", "ApiClient", "ApiRefused", "Object", "Page", "WatchEvent", "with_query"]

ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
DEFAULT_PORT = 443
# An API server under load answers a small request within a second or two.
TIMEOUT_S = 10.0
# The server ends a watch after this time, or a quarter more. The client then continues.
WATCH_S = 240
# Lists are read in pages, because some Node objects have tens of kilobytes.
MAX_OBJECT_BYTES = 8 << 20
# An object that comes alone may be so many times as long. A tenant can fill etcd's 1.5 MiB with
# parts that are six times as long in JSON.
_ALONE = 4
_ASKS_FOR_SEVERAL = re.compile("[?&]limit=(?!1(&|$))")
PAGE_ITEMS = 250
# Each page of a long list costs the server much, so later ones grow up to this size.
MAX_PAGE_ITEMS = 1000
# How often a list begins again after its continue token has expired.
MAX_RESTARTS = 2
# Lets the server answer a list from its cache, which may be behind.
_FROM_CACHE = {"resourceVersion": "1", "resourceVersionMatch": "NotOlderThan"}
# Only the cache has an index of pods by node; in etcd the server reads all pods of the cluster.
# Every server uses its cache for the version 0, but then ignores the size of a page.
_FROM_INDEX = {"resourceVersion": "0"}
# How often a request is repeated after `Retry-After`, as in client-go, and the longest wait.
MAX_RETRIES = 10
MAX_RETRY_AFTER_S = 600.0

T = TypeVar("T")
Body: TypeAlias = Object | list[Object] | None
# With the resource version to watch from.
Listed: TypeAlias = tuple[list[T], str]


class ApiClient:
    """Uses the service account of this pod. Any call may raise ApiAway and ApiRefused."""

    def __init__(self, host: str, port: int, account_dir: Path = ACCOUNT_DIR) -> None:
        self._host = host
        self._port = port
        self._account_dir = account_dir
        self._tls: tuple[bytes, ssl.SSLContext] | None = None
        self._spare = Spare()
        self._rng = random.Random()
        # By path: the end of `Retry-After`. It also holds for a caller that gives up and retries.
        self._not_before: dict[str, float] = {}
        # Is set at the next end of an outage, and then replaced.
        self.returned = asyncio.Event()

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

    @property
    def endpoint(self) -> tuple[str, int]:
        """The host and the port that the client calls."""
        return self._host, self._port

    async def request(
        self, method: str, path: str, body: Body = None, *, kind: str = "application/json"
    ) -> Object:
        """Sends a request and returns the object of the answer. `kind`: media type of the body."""
        return await self._request(method, path, body, kind, parsed)

    async def get(self, path: str, decode: Callable[[bytes], T]) -> T:
        """Sends a GET and decodes the answer. `decode` raises HttpError for invalid answers."""
        return await self._request("GET", path, None, "", decode)

    async def list(
        self, path: str, *, at_most: int | None = None, may_be_stale: bool = False
    ) -> Listed[Object]:
        """Like `pages`, with whole objects."""
        return await self.list_as(
            path, lambda item: item, at_most=at_most, may_be_stale=may_be_stale
        )

    async def list_as(
        self,
        path: str,
        parse: Callable[[Object], T],
        *,
        at_most: int | None = None,
        may_be_stale: bool = False,
    ) -> Listed[T]:
        """Like `pages`, and parses each object."""
        return await self.pages(
            path, lambda text: page_of(text, parse), at_most=at_most, may_be_stale=may_be_stale
        )

    async def pages(
        self,
        path: str,
        decode: Callable[[bytes], Page[T]],
        *,
        at_most: int | None = None,
        may_be_stale: bool = False,
    ) -> Listed[T]:
        """The objects below a path, or the first `at_most`. Only one page is in memory at a time.

        `may_be_stale`: the server may answer from its cache. `decode` sees a page again if the
        list has to begin again.
        """
        items: list[T] = []
        most, restarts = MAX_PAGE_ITEMS, MAX_RESTARTS
        first = _FROM_CACHE if may_be_stale else {}
        query = _FROM_INDEX if may_be_stale and "spec.nodeName" in path else first

        def read(text: bytes) -> tuple[Page[T], int]:
            return decode(text), len(text)

        while True:
            limit = min(most, max(PAGE_ITEMS, len(items) // 10))
            limit = min(limit, at_most - len(items)) if at_most else limit
            try:
                page, size = await self.get(with_query(path, query | {"limit": str(limit)}), read)
            except ApiAway as error:
                # A tenant can write objects of a megabyte. A server needs longer than a request
                # may take to begin a page with hundreds of them.
                is_late = isinstance(error.__cause__, TimeoutError)
                if limit == 1 or not (is_late or isinstance(error, AnswerTooLong)):
                    raise
                most = 1 if is_late else max(1, limit // 4)
                query = query if "continue" in query else first
                continue
            except ApiRefused as error:
                # The token has expired: etcd has compacted the version of the first page.
                if error.status != HTTPStatus.GONE or not restarts:
                    raise
                items, query, restarts = [], {}, restarts - 1
                continue
            if size < MAX_OBJECT_BYTES // 8:
                most = min(MAX_PAGE_ITEMS, 4 * most)
            items += page.items
            if not page.following or (at_most and len(items) >= at_most):
                return items, page.version
            query = {"continue": page.following}

    async def newest_version(self, path: str) -> str:
        """The version that a list would have now. Reads at most one object."""
        # RBAC may demand the name. Any other selector would make the server search.
        folder = path if "metadata.name" in path else path.partition("?")[0]
        first = with_query(folder, {"limit": "1"})
        return (await self.get(first, lambda text: page_of(text, bool))).version

    async def watch(
        self,
        path: str,
        version: str,
        lasts_s: int = 0,
        *,
        on_open: Callable[[], None] = lambda: None,
    ) -> AsyncIterator[bytes]:
        """Events after a version, one per line, until the server ends the watch.

        `lasts_s` asks for another duration than the usual one. `on_open` is called when the server
        has accepted the watch.

        Raises ApiAway if the server does not end it in time: a server that hangs may still keep its
        connections alive.
        """
        await self._wait_as_told(path)
        lasts_s = lasts_s or round(WATCH_S * self._rng.uniform(1, 1.25))
        latest = asyncio.get_running_loop().time() + lasts_s + TIMEOUT_S
        query = {
            "watch": "1",
            "resourceVersion": version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(lasts_s),
        }
        try:
            async with self._exchange("GET", with_query(path, query), None, "") as response:
                if response.status != 200:
                    self._note_retry_after(path, response)
                    async with asyncio.timeout(TIMEOUT_S):
                        check(response, await response.read_all(MAX_OBJECT_BYTES))
                on_open()
                lines = response.lines(_ALONE * MAX_OBJECT_BYTES)
                while True:
                    async with asyncio.timeout_at(latest):
                        line = await anext(lines, b"")
                    if not line:
                        return
                    yield line
        except (OSError, TimeoutError, HttpError) as error:
            raise self.away(error) from error

    def tell_returned(self) -> None:
        """Wakes those who wait for `returned`: a request has worked after an outage."""
        self.returned.set()
        self.returned = asyncio.Event()

    def close(self) -> None:
        """Closes the idle connection. A later request opens a new one."""
        self._spare.close()

    def away(self, error: BaseException) -> ApiAway:
        """The error for a server that does not answer, or answers with invalid data."""
        place = format_endpoint(self._host, self._port)
        if isinstance(error, TooLong):
            most = _ALONE * MAX_OBJECT_BYTES >> 20
            return AnswerTooLong(
                f"an answer of the API server at {place} is too long: an object may have {most} MiB"
            )
        return ApiAway(f"the API server at {place} is unreachable: {words_of(error)}")

    async def _request(
        self, method: str, path: str, body: Body, kind: str, decode: Callable[[bytes], T]
    ) -> T:
        retries = MAX_RETRIES
        try:
            while True:
                await self._wait_as_told(path)
                async with (
                    asyncio.timeout(TIMEOUT_S),
                    self._exchange(method, path, body, kind) as response,
                ):
                    times = 1 if _ASKS_FOR_SEVERAL.search(path) else _ALONE
                    answer = await response.read_all(times * MAX_OBJECT_BYTES)
                # After another status, a write may have happened.
                may_repeat = method == "GET" or response.status == 429
                if not (self._note_retry_after(path, response) and may_repeat and retries):
                    check(response, answer)
                    return decode(answer)
                retries -= 1
        except (OSError, TimeoutError, HttpError) as error:
            raise self.away(error) from error

    def _note_retry_after(self, path: str, response: Response) -> bool:
        """Returns whether the server has asked for a wait."""
        seconds = response.headers.get(b"retry-after", b"")
        if not seconds.isdigit() or (response.status != 429 and response.status < 500):
            return False
        now = asyncio.get_running_loop().time()
        wait_s = min(float(seconds), MAX_RETRY_AFTER_S) * self._rng.uniform(1, 1.25)
        self._not_before = {each: end for each, end in self._not_before.items() if end > now}
        self._not_before[path.partition("?")[0]] = now + wait_s
        return True

    async def _wait_as_told(self, path: str) -> None:
        if end := self._not_before.get(path.partition("?")[0]):
            await asyncio.sleep(end - asyncio.get_running_loop().time())

    @asynccontextmanager
    async def _exchange(
        self, method: str, path: str, body: Body, kind: str
    ) -> AsyncIterator[Response]:
        context, headers, payload = self._context(), self._headers(), b""
        if body is not None:
            headers["Content-Type"] = kind
            payload = json.dumps(body).encode()
        if "watch=1" not in path:
            headers["Accept-Encoding"] = "gzip"
        connection, response = self._spare.take(), None
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if connection:
                    try:
                        response = await send(*connection, method, path, headers, payload)
                    except OSError, HttpError:
                        # The server may have closed it just now. Only a read is safe to repeat.
                        if method != "GET":
                            raise
                        connection[1].transport.abort()
                if response is None:
                    connection = await connect(self._host, self._port, context)
                    response = await send(*connection, method, path, headers, payload)
            yield response
        finally:
            # After a failure, a load balancer may know a better server.
            is_good = (
                response is not None and response.leaves_connection_usable and response.status < 500
            )
            if connection and is_good:
                self._spare.keep(connection)
            elif connection:
                connection[1].transport.abort()

    def _headers(self) -> dict[str, str]:
        return {
            "Host": format_endpoint(self._host, self._port),
            # Kubernetes replaces the token every hour, so the file is read each time.
            "Authorization": f"Bearer {self._read('token').decode().strip()}",
            "Accept": "application/json",
            "Connection": "keep-alive",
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
