"""JSON over HTTP on a unix socket that only root can use, as Docker calls its plugins."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any

import h11

from weave_model.errors import DomainError
from weave_runtime.rpc.sockets import claim_socket, only_for_group

Json = dict[str, Any]
# By path: a handler, or the answer itself.
Calls = Mapping[str, Callable[[Json], Awaitable[Json | None]] | Json]

# Each published port takes about 100 bytes.
_MAX_BYTES = 8 << 20
_READ_TIMEOUT_S = 30.0

log = logging.getLogger(__name__)


async def serve(path: Path, calls: Calls) -> None:
    """Serves until it is cancelled. Raises DomainError or OSError."""
    claim_socket(path)
    with only_for_group():
        server = await asyncio.start_unix_server(partial(_serve, calls), path, start_serving=False)
    try:
        await server.start_serving()
        await asyncio.Future()
    finally:
        server.close()
        path.unlink(missing_ok=True)  # noqa: ASYNC240


async def _serve(calls: Calls, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    connection, name, body = h11.Connection(h11.SERVER), "", b""
    with contextlib.closing(writer), contextlib.suppress(OSError, h11.ProtocolError):
        async with asyncio.timeout(_READ_TIMEOUT_S):
            while not isinstance(event := connection.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    connection.receive_data(await reader.read(1 << 16))
                elif isinstance(event, h11.Request):
                    name = event.target.decode("latin-1")[1:]
                elif isinstance(event, h11.Data) and len(body) < _MAX_BYTES:
                    body += event.data
                else:
                    return
        status, answer = await _answer(calls, name, body)
        content = json.dumps(answer).encode()
        headers = [("Content-Length", str(len(content))), ("Connection", "close")]
        for part in (h11.Response(status_code=status, headers=headers), h11.Data(content)):
            writer.write(connection.send(part) or b"")
        await writer.drain()


async def _answer(calls: Calls, name: str, body: bytes) -> tuple[HTTPStatus, Json]:
    if (call := calls.get(name)) is None:
        return HTTPStatus.NOT_FOUND, {"Err": f"weave-net does not support {name}"}
    try:
        answer = await call(json.loads(body or "{}")) if callable(call) else call
    except (DomainError, OSError) as error:
        reason = str(error)
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        reason = f"invalid request: {error!r}"
    else:
        return HTTPStatus.OK, answer or {}
    log.warning("refused a call", extra={"call": name, "reason": reason})
    return HTTPStatus.INTERNAL_SERVER_ERROR, {"Err": reason}
