"""JSON over HTTP on a unix socket that only root can use, as Docker calls its plugins."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any

import h11

from weave_model.errors import DomainError
from weave_runtime.network.http import Limits, Page, exchange
from weave_runtime.rpc.sockets import claim_socket, only_for_group

Json = dict[str, Any]
# By path: a handler, or the answer itself.
Calls = Mapping[str, Callable[[Json], Awaitable[Json | None]] | Json]

# Each published port takes about 100 bytes.
_LIMITS = Limits(read_s=30.0, body_bytes=8 << 20)

log = logging.getLogger(__name__)


async def serve(path: Path, calls: Calls) -> None:
    """Serves until it is cancelled. Raises DomainError or OSError."""
    claim_socket(path)
    connected = partial(exchange, answer=partial(_page, calls), limits=_LIMITS)
    with only_for_group():
        server = await asyncio.start_unix_server(connected, path, start_serving=False)
    try:
        await server.start_serving()
        await asyncio.Future()
    finally:
        server.close()
        path.unlink(missing_ok=True)  # noqa: ASYNC240


async def _page(calls: Calls, request: h11.Request, body: bytes) -> Page:
    status, answer = await _answer(calls, request.target.decode("latin-1")[1:], body)
    return Page(json.dumps(answer).encode(), status, "application/json")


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
