"""Answers the browser. All paths begin with the key of this run. No request changes the node."""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from importlib.resources import files
from urllib.parse import unquote

import msgspec

from weave_cli.web.finding import find
from weave_cli.web.questions import Questions
from weave_cli.web.recorder import Recorder
from weave_cli.web.source import Source
from weave_cli.web.workload_map import workload_map
from weave_cli.web.workloads import examine, matrix
from weave_model.errors import Invalid
from weave_runtime.network.http import NOT_FOUND, Page, PageServer

_JSON = "application/json"
# Through a port-forward, a request can come long after its connection.
_SLOW_LINK_S = 60.0
_KINDS = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
}


class Server(PageServer):
    """Serves the page and its data on `127.0.0.1:port` inside `async with`."""

    def __init__(
        self,
        port: int,
        key: str,
        source: Source,
        recorder: Recorder,
        on_request: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__(f"127.0.0.1:{port}", option="--port", head_timeout_s=_SLOW_LINK_S)
        self._key = key
        self._source = source
        self._recorder = recorder
        self._on_request = on_request
        self._questions = Questions()
        self._files = _with_loader(read_files())

    async def page(self, path: str) -> Page:
        """`/KEY/` is the page. Below it are its files and its data, such as `/KEY/now/17`."""
        key, slash, rest = path.removeprefix("/").partition("/")
        if not slash or not hmac.compare_digest(key.encode(), self._key.encode()):
            return NOT_FOUND
        self._on_request()
        question = [unquote(word) for word in rest.split("/")]
        if len(question) == 1:
            return self._files.get(question[0] or "index.html", NOT_FOUND)
        try:
            return await self._answer(question)
        except Invalid as error:
            return Page(f"{error}\n".encode(), HTTPStatus.BAD_REQUEST)

    async def _answer(self, question: Sequence[str]) -> Page:
        """Raises Invalid for a word that is not a number."""
        match question:
            case ["now", revision]:
                return Page(await self._recorder.live.newer(_number(revision)), kind=_JSON)
            case ["at", time_s]:
                state = self._recorder.history.at(_number(time_s))
                return Page(state, kind=_JSON) if state else NOT_FOUND
            case ["flows", start_s, end_s]:
                traffic = self._recorder.traffic
                rows = traffic.rows(_number(start_s), _number(end_s))
                return _json({"rows": rows, "minutes": traffic.minutes()})
            case ["find", text]:
                return _json(find(text, self._recorder.cluster.nodes, self._source))
            case ["pods", peer]:
                return _json(tuple(self._source.pods(peer)))
            case ["policies", port, row_page, column_page, *namespaces]:
                pages = _number(row_page), _number(column_page)
                ask = partial(matrix, self._source, _number(port), namespaces, *pages)
                return _json(await self._questions.answer(tuple(question), ask))
            case ["workloads", minutes, namespace]:
                nodes = self._recorder.cluster.nodes
                ask_map = partial(workload_map, self._source, nodes, _number(minutes), namespace)
                return _json(await self._questions.answer(tuple(question), ask_map))
            case ["why", source, destination, port]:
                names = {node.name for node in self._recorder.cluster.nodes}
                ask_why = partial(examine, self._source, source, destination, _number(port), names)
                return _json(await self._questions.answer(tuple(question), ask_why))
            case _:
                return NOT_FOUND


def read_files() -> Mapping[str, Page]:
    """The files of the page by name. They are small, so they stay in memory."""
    folder = files("weave_cli.web") / "static"
    return {
        each.name: Page(each.read_bytes(), kind=kind)
        for each in folder.iterdir()
        for ending, kind in _KINDS.items()
        if each.name.endswith(ending)
    }


def _with_loader(found: Mapping[str, Page]) -> Mapping[str, Page]:
    """index.html with loader.js inside, and `files` with the text of all that this asks for."""
    page, loader = found["index.html"], found["loader.js"].body
    allowed = b"sha256-" + base64.b64encode(hashlib.sha256(loader).digest())
    body = page.body.replace(b"{hash}", allowed).replace(b"{loader}", loader)
    texts = {name: each.body.decode() for name, each in found.items()}
    return {**found, "index.html": page._replace(body=body), "files": _json(texts)}


def _number(word: str) -> int:
    if not word.isdecimal():
        raise Invalid(f"{word!r} is not a number")
    return int(word)


def _json(value: object) -> Page:
    return Page(msgspec.json.encode(value), kind=_JSON)
