"""The server of `kubectl weave web`: it answers for the map, and passes other requests to a pod."""

from __future__ import annotations

import contextlib
import hmac
import http.client
import os
import re
import socketserver
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler

from weave_cli.console.failure import Unusable

# The map as JSON, for minutes and a namespace. None: the pod shall answer.
Draw = Callable[[int, str], bytes | None]

_MAP = re.compile(r"workloads/([0-9]{1,9})/([a-z0-9-]{0,63})")
# As long as the page waits for an answer.
_PATIENCE_S = 60.0
# Then the page asks again for the same map.
_WAIT_S = 10.0
_TEXT = "text/plain; charset=utf-8"


class Proxy(socketserver.ThreadingTCPServer):
    """Listens on 127.0.0.1. All paths begin with the key of the pod's page."""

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
        self.port = self.server_address[1]
        # That of `kubectl port-forward`. 0: it does not run.
        self.forwarded = 0
        self._key = b""
        self._draw = draw
        self._drawer = ThreadPoolExecutor(1)
        self._drawings: dict[tuple[int, str], Future[bytes | None]] = {}
        self._turn = threading.Lock()

    @contextlib.contextmanager
    def serving(self, key: str) -> Iterator[None]:
        """Answers inside `with`."""
        self._key = key.encode()
        threading.Thread(target=self.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            self.shutdown()
            self._drawer.shutdown(wait=False, cancel_futures=True)

    def answer(self, path: str) -> tuple[int, str, bytes]:
        """The status, the content type and the body. Raises OSError and HTTPException."""
        key, slash, rest = path.removeprefix("/").partition("/")
        if not (slash and rest.isascii() and hmac.compare_digest(key.encode(), self._key)):
            return HTTPStatus.NOT_FOUND, _TEXT, b"not found\n"
        asked = _MAP.fullmatch(rest.partition("?")[0])
        if asked and (drawing := self._map((int(asked[1]), asked[2]))):
            return HTTPStatus.OK, "application/json", drawing
        if not self.forwarded:
            raise ConnectionError("kubectl forwards no port")
        pod = http.client.HTTPConnection("127.0.0.1", self.forwarded, timeout=_PATIENCE_S)
        with contextlib.closing(pod):
            pod.request("GET", path)
            with pod.getresponse() as page:
                return page.status, page.getheader("Content-Type", _TEXT), page.read()

    def _map(self, question: tuple[int, str]) -> bytes | None:
        with self._turn:
            work = self._drawings.get(question) or self._drawer.submit(self._draw, *question)
            self._drawings[question] = work
        if not wait([work], _WAIT_S).done:
            return b"null"
        self._drawings.pop(question, None)
        return work.result()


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
