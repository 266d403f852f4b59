"""A client of dockerd. Paths name no API version, because no version suits all releases."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Any

from weave_model.errors import Absent, NotReady
from weave_runtime.network import http_client

MAX_BYTES = 64 << 20
_SOCKET = "/run/docker.sock"
_HEADERS = {"Host": "docker", "Content-Type": "application/json"}
_TIMEOUT_S = 120.0


@contextlib.asynccontextmanager
async def request(
    method: str, path: str, body: object = None
) -> AsyncIterator[http_client.Response]:
    """Raises ConnectionError while dockerd is down, and DomainError if it refuses."""
    try:
        reader, writer = await asyncio.open_unix_connection(_SOCKET)
        with contextlib.closing(writer):
            content = json.dumps(body).encode() if body else b""
            response = await http_client.send(reader, writer, method, path, _HEADERS, content)
            if response.status >= HTTPStatus.BAD_REQUEST:
                said = (await response.read_all(MAX_BYTES)).decode(errors="replace").strip()
                kind = Absent if response.status == HTTPStatus.NOT_FOUND else NotReady
                raise kind(f"dockerd refused {method} {path}: {said}")
            yield response
    except (FileNotFoundError, http_client.HttpError) as error:
        raise ConnectionError(str(error)) from error


async def call(method: str, path: str, body: object = None) -> Any:
    """The JSON of an answer. Raises as `request` does, or TimeoutError."""
    async with asyncio.timeout(_TIMEOUT_S), request(method, path, body) as response:
        return json.loads(await response.read_all(MAX_BYTES) or "null")
