"""Opens connections to the API server, and keeps one for the next request."""

from __future__ import annotations

import asyncio
import socket
import ssl
from asyncio import sslproto
from contextlib import suppress
from typing import TypeAlias

# Load balancers often close an idle connection after 60 s.
IDLE_S = 50.0
# A watch may be silent for minutes. Keep-alive packets of the kernel detect a dead server.
# `kubectl weave` also imports this module on macOS, which lacks the first name.
_KEEPALIVE = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}

# Otherwise asyncio keeps 256 KiB for each watch. A record of TLS has at most 16 KiB.
sslproto.SSLProtocol.max_size = 32 << 10

Connection: TypeAlias = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def connect(host: str, port: int, context: ssl.SSLContext) -> Connection:
    """Raises OSError."""
    reader, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=host)
    raw = writer.get_extra_info("socket")
    with suppress(OSError):
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, seconds in _KEEPALIVE.items():
            raw.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), seconds)
    return reader, writer


class Spare:
    """At most one idle connection. It is closed after IDLE_S, or when the event loop ends."""

    def __init__(self) -> None:
        self._kept: tuple[Connection, asyncio.Task[None]] | None = None

    def keep(self, connection: Connection) -> None:
        """Replaces the idle connection."""
        self.close()
        # Unlike a timer, a task is cancelled at the end of the loop.
        expiry = asyncio.create_task(asyncio.sleep(IDLE_S))
        expiry.add_done_callback(self._expired)
        self._kept = connection, expiry

    def take(self) -> Connection | None:
        """The idle connection, unless the server has closed it."""
        if self._kept is None:
            return None
        ((reader, writer), expiry), self._kept = self._kept, None
        expiry.cancel()
        if writer.is_closing() or reader.at_eof():
            writer.transport.abort()
            return None
        return reader, writer

    def close(self) -> None:
        """Closes the idle connection now."""
        if connection := self.take():
            connection[1].transport.abort()

    def _expired(self, expiry: object) -> None:
        if self._kept and self._kept[1] is expiry:
            self.close()
