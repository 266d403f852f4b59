"""The read-only part of Weave Net's HTTP interface: `python -m weave_cli.http`.

Any local user reaches the port, so no request changes anything (docs/adr/0004).
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
import os
import signal
import sys
from argparse import Namespace
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import h11

from weave_cli.actions import containers
from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_cli.diagnosis.status import formats
from weave_cli.diagnosis.status.status_parts import PARTS, show_status
from weave_cli.sidecar import peers
from weave_cli.sources.answers import ask
from weave_client import RUN_DIR, Node, ServiceError
from weave_model.errors import DomainError
from weave_model.footprint import FOOTPRINT
from weave_model.options import option
from weave_runtime.configuration.addresses import split_port
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.network.http import NOT_FOUND, Page, PageServer

_JSON = "application/json"
_READ_ONLY = (
    b"This port only reads. Use `weave connect`, `forget`, `attach`, `dns-add` or `rmpeer`.\n"
)


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def _parse_loopback(text: str) -> str:
    if not _is_loopback(split_port(text)[0]):
        raise ValueError("expected a loopback address, because the port has no authentication")
    return text


@dataclass(frozen=True, kw_only=True)
class Config:
    """The options of this process."""

    status_http_addr: str = option(
        f"127.0.0.1:{FOOTPRINT.router_http_port}",
        env="WEAVE_STATUS_HTTP_ADDR",
        parse=_parse_loopback,
        help="host:port for /status, /report and /ip",
    )
    http_addr: str = option("", help="the router's host:port, for health and metrics")
    run_dir: Path = option(Path(RUN_DIR), help="directory of all services' sockets")


class StatusServer(PageServer):
    """Answers with the texts of the command."""

    def __init__(self, config: Config) -> None:
        super().__init__(config.status_http_addr, option="--status-http-addr")
        self._config = config

    async def _page_of(self, request: h11.Request) -> Page:
        if request.method not in (b"GET", b"HEAD"):
            return Page(_READ_ONLY, HTTPStatus.METHOD_NOT_ALLOWED)
        # Against DNS rebinding: a web page must not read this through a local browser.
        host = dict(request.headers).get(b"host", b"localhost").decode("latin-1")
        if not (_is_loopback(host) or _is_loopback(host.rpartition(":")[0])):
            return Page(b"use 127.0.0.1 or localhost as the host\n", HTTPStatus.FORBIDDEN)
        return await super()._page_of(request)

    async def page(self, path: str) -> Page:
        try:
            return await asyncio.to_thread(self._page, path)
        except (ServiceError, Failure, OSError, HTTPException) as error:
            return _text(str(error), is_failed=True)

    def _page(self, path: str) -> Page:
        with Node(self._config.run_dir) as node:
            match path.strip("/").split("/"):
                case ["status", *part] if "/".join(part) in PARTS:
                    text, status = show_status(node, Namespace(what="/".join(part)))
                    return _text(text, is_failed=bool(status))
                case ["report"]:
                    answers = ask(node, "gossip", "ipam", "router", "cni")
                    page = _text(formats.as_json(answers), is_failed=bool(answers.problems))
                    return page._replace(kind=_JSON)
                case ["ip"]:
                    owned = [{"containerid": k, "addrs": v} for k, v in _addresses(node).items()]
                    return Page(json.dumps({"owned": owned}).encode(), kind=_JSON)
                case ["ip", container]:
                    return Page(" ".join(_addresses(node).get(container, ())).encode())
                case ["healthz" | "readyz" | "metrics"] if self._config.http_addr:
                    return _passed_on(self._config.http_addr, path)
                case _:
                    return NOT_FOUND


def _text(text: str, *, is_failed: bool) -> Page:
    status = HTTPStatus.SERVICE_UNAVAILABLE if is_failed else HTTPStatus.OK
    return Page(f"{terminal.harmless(text)}\n".encode(), status)


def _addresses(node: Node) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for each in containers.read(node):
        found.setdefault(each.id, []).extend(each.addresses)
    return found


def _passed_on(address: str, path: str) -> Page:
    host, port = split_port(address)
    with closing(HTTPConnection(host or "127.0.0.1", port, timeout=4)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        return Page(answer.read(), HTTPStatus(answer.status), answer.getheader("Content-Type", ""))


async def _serve(config: Config) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with StatusServer(config), asyncio.TaskGroup() as tasks:
        # A plain host has no container `weave`.
        serving = tasks.create_task(peers.serve(config.run_dir))
        await stop.wait()
        serving.cancel()


if __name__ == "__main__":
    try:
        asyncio.run(_serve(load_or_exit(Config, sys.argv[1:], os.environ, prog="weave_cli.http")))
    except DomainError as failure:
        sys.exit(f"ERROR: {failure}")
