"""The server of `kubectl weave web`: it answers for the map, and passes other requests to a pod."""

from __future__ import annotations

import contextlib
import hmac
import http.client
import os
import re
import secrets
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler

from weave_cli.console.failure import Unusable

# The map as JSON, for minutes and a namespace. None: the pod shall answer.
Draw = Callable[[int, str], bytes | None]
# The port of `kubectl port-forward`, and the path with the key of the pod's page.
Page = tuple[int, str]

_MAP = re.compile(r"workloads/([0-9]{1,9})/([a-z0-9-]{0,63})")
# As long as the page waits for an answer.
_PATIENCE_S = 60.0
# Then the page asks again for the same map.
_WAIT_S = 10.0
_KEPT_S = 10.0
_TEXT = "text/plain; charset=utf-8"


class Proxy(socketserver.ThreadingTCPServer):
    """Listens on 127.0.0.1. All paths begin with its own key, so its URL outlives the pods."""

    daemon_threads = True
    request_queue_size = 64
    # On Windows this would share the port with another program.
    allow_reuse_address = os.name != "nt"

    def __init__(self, port: int, draw: Draw) -> None:
        """Raises Unusable."""
        try:
            super().__init__(("127.0.0.1", port), _Handler)
        except (OSError, OverflowError) as error:
            raise Unusable(f"cannot listen on --port 127.0.0.1:{port}: {error}") from error
        self._key = secrets.token_urlsafe(16)
        self.url = f"http://127.0.0.1:{self.server_address[1]}/{self._key}/"
        self._page: Page | None = None
        self._moved = threading.Condition()
        self._draw = draw
        self._drawer = ThreadPoolExecutor(1)
        self._drawings: dict[tuple[int, str], Future[tuple[bytes | None, float]]] = {}
        self._turn = threading.Lock()

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Answers inside `with`."""
        threading.Thread(target=self.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            self.shutdown()
            self._drawer.shutdown(wait=False, cancel_futures=True)

    def answer(self, path: str) -> tuple[int, str, bytes]:
        """The status, the content type and the body. Raises OSError and HTTPException."""
        key, slash, rest = path.removeprefix("/").partition("/")
        if not (slash and rest.isascii() and hmac.compare_digest(key.encode(), self._key.encode())):
            return HTTPStatus.NOT_FOUND, _TEXT, b"not found\n"
        asked = _MAP.fullmatch(rest.partition("?")[0])
        if asked and (drawing := self._map((int(asked[1]), asked[2]))):
            return HTTPStatus.OK, "application/json", drawing
        with self._moved:
            self._moved.wait_for(lambda: self._page, _PATIENCE_S)
        return self._pass_on(rest, _PATIENCE_S)

    def lead_to(self, page: Page | None) -> None:
        """Without a page, requests wait for the next one."""
        with self._moved:
            self._page = page
            self._moved.notify_all()

    def reaches_page(self, timeout_s: float) -> bool:
        """Whether the pod answers."""
        try:
            return self._pass_on("", timeout_s)[0] == HTTPStatus.OK
        except OSError, http.client.HTTPException:
            return False

    def _pass_on(self, rest: str, timeout_s: float) -> tuple[int, str, bytes]:
        if not (found := self._page):
            raise ConnectionError("kubectl forwards no port")
        port, root = found
        pod = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)
        with contextlib.closing(pod):
            pod.request("GET", root + rest)
            with pod.getresponse() as page:
                return page.status, page.getheader("Content-Type", _TEXT), page.read()

    def _map(self, question: tuple[int, str]) -> bytes | None:
        with self._turn:
            work = self._drawings.get(question)
            # A map for which its browser has not come back is stale.
            if not work or (work.done() and time.monotonic() - work.result()[1] > _KEPT_S):
                work = self._drawer.submit(lambda: (self._draw(*question), time.monotonic()))
            self._drawings[question] = work
        if not wait([work], _WAIT_S).done:
            return b"null"
        self._drawings.pop(question, None)
        return work.result()[0]


class _Handler(BaseHTTPRequestHandler):
    server: Proxy
    timeout = _PATIENCE_S

    def handle(self) -> None:
        # The page asks again if it gets no answer.
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def do_GET(self) -> None:
        status, kind, body = self.server.answer(self.path)
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET  # noqa: N815 - http.server looks for this name

    def log_message(self, *_: object) -> None:
        """Each path has the key."""
