"""Connects each remote client with the gRPC server of this process, and knows its identity."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from weave_model.errors import Exhausted
from weave_remote.core.access import Client
from weave_remote.tls import CHUNK_BYTES, TlsStream

# A gRPC client needs one connection. Together with `wiring.LIMITS`, this also limits the memory
# that unfinished requests take.
MAX_CONNECTIONS = 64
MAX_CONNECTIONS_OF_CLIENT = 8


class Connections:
    """All open connections of clients with a valid certificate."""

    def __init__(self, server_socket: Path) -> None:
        self._server_socket = server_socket
        self._numbers = itertools.count(1)
        self._clients: dict[str, Client] = {}

    def client(self, peer: str) -> Client | None:
        """The client of a call. `peer` is what the gRPC server calls the other end."""
        return self._clients.get(peer.rpartition("/")[2])

    async def join(self, client: Client, stream: TlsStream) -> None:
        """Copies bytes in both directions until one side ends the connection.

        Raises Exhausted if there are too many connections.
        """
        of_client = sum(other.name == client.name for other in self._clients.values())
        if of_client >= MAX_CONNECTIONS_OF_CLIENT or len(self._clients) >= MAX_CONNECTIONS:
            raise Exhausted(f"too many connections, {of_client} of them from {client.name}")
        name = str(next(self._numbers))
        self._clients[name] = client
        try:
            async with self._connected(name) as (reader, writer):
                await _copy_both(stream, reader, writer)
        finally:
            del self._clients[name]

    @contextlib.asynccontextmanager
    async def _connected(
        self, name: str
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """A connection to the gRPC server, which sees the path of our end."""
        path = self._server_socket.with_name(name)
        # A process that was killed may have left it.
        path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as ours:
            ours.setblocking(False)
            ours.bind(str(path))
            path.unlink()
            await asyncio.get_running_loop().sock_connect(ours, str(self._server_socket))
            reader, writer = await asyncio.open_unix_connection(sock=ours)
            try:
                yield reader, writer
            finally:
                writer.close()
                with contextlib.suppress(OSError):
                    await writer.wait_closed()


async def _copy_both(
    stream: TlsStream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    async def write(data: bytes) -> None:
        writer.write(data)
        await writer.drain()

    copies = [
        asyncio.create_task(_copy(stream.read, write)),
        asyncio.create_task(_copy(lambda: reader.read(CHUNK_BYTES), stream.write)),
    ]
    try:
        await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for copy in copies:
            copy.cancel()
        await asyncio.gather(*copies, return_exceptions=True)


async def _copy(
    read: Callable[[], Awaitable[bytes]], write: Callable[[bytes], Awaitable[None]]
) -> None:
    with contextlib.suppress(OSError):
        while data := await read():
            await write(data)
