"""One HTTP/1.1 request and its response. h11 implements the protocol."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import h11

from weave_model.target import format_endpoint

_READ_BYTES = 64 << 10


class HttpError(Exception):
    """The response is not valid HTTP."""


class TooLong(HttpError):
    """The response is longer than the caller allows."""


class Response:
    """A response whose body is still being read. All methods raise HttpError."""

    def __init__(
        self, connection: h11.Connection, reader: asyncio.StreamReader, head: h11.Response
    ) -> None:
        self.status = head.status_code
        self.reason = head.reason.decode("latin-1")
        self.headers = dict(head.headers)
        self._connection = connection
        self._reader = reader

    @property
    def leaves_connection_usable(self) -> bool:
        """Whether the body was read to its end, and both sides allow another request."""
        return self._connection.their_state is h11.DONE and not any(self._connection.trailing_data)

    async def read_all(self, limit: int) -> bytes:
        """The whole body. It may have `limit` bytes, after gzip is unpacked."""
        parts = []
        is_packed = self.headers.get(b"content-encoding") == b"gzip"
        gzip = zlib.decompressobj(16 + zlib.MAX_WBITS) if is_packed else None
        while part := await self._part():
            if gzip:
                try:
                    part = gzip.decompress(part, limit + 1)
                except zlib.error as error:
                    raise HttpError(f"the answer is not gzip: {error}") from error
                if gzip.unused_data:
                    raise HttpError("the answer goes on after the end of its gzip data")
            parts.append(part)
            if (limit := limit - len(part)) < 0:
                raise TooLong("the answer is too long")
        return b"".join(parts)

    async def lines(self, limit: int) -> AsyncIterator[bytes]:
        """The lines of the body as they arrive. Each may have `limit` bytes."""
        rest = b""
        while part := await self._part():
            *whole, rest = (rest + part).split(b"\n")
            for line in whole:
                if line.strip():
                    yield line
            if len(rest) > limit:
                raise TooLong("a line of the answer is too long")

    async def _part(self) -> bytes:
        """The next part of the body. Empty at its end."""
        event = await _next_event(self._connection, self._reader)
        return event.data if isinstance(event, h11.Data) else b""


@asynccontextmanager
async def fetch(host: str, port: int, path: str) -> AsyncIterator[Response]:
    """Gets a page without TLS. Raises OSError or HttpError."""
    reader, writer = await asyncio.open_connection(host, port)
    try:
        yield await send(reader, writer, "GET", path, {"Host": format_endpoint(host, port)})
    finally:
        writer.transport.abort()


async def send(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes = b"",
) -> Response:
    """Sends a request and reads the head of its response. Raises HttpError."""
    connection = h11.Connection(h11.CLIENT)
    fields = {"Connection": "close", **headers}
    if body:
        fields["Content-Length"] = str(len(body))
    try:
        request = h11.Request(method=method, target=target, headers=list(fields.items()))
        for event in (request, h11.Data(body), h11.EndOfMessage()):
            writer.write(connection.send(event) or b"")
    except h11.LocalProtocolError:
        # The text of this error could contain a token.
        raise HttpError("the request has an invalid path or header") from None
    await writer.drain()
    while not isinstance(head := await _next_event(connection, reader), h11.Response):
        pass  # an interim response, such as 103
    return Response(connection, reader, head)


async def _next_event(connection: h11.Connection, reader: asyncio.StreamReader) -> object:
    data = None
    try:
        while (event := connection.next_event()) is h11.NEED_DATA:
            data = await reader.read(_READ_BYTES)
            connection.receive_data(data)
    except h11.RemoteProtocolError as error:
        text = "the connection ended" if data == b"" else f"the answer is not HTTP/1.1: {error}"
        raise HttpError(text) from error
    return event
