"""TLS over an accepted connection."""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

from weave_runtime.network.tls import TlsSession

CHUNK_BYTES = 64 << 10
# For the last bytes to a client that may not read them.
_CLOSE_TIMEOUT_S = 1.0


class TlsStream:
    """The server's side of an encrypted connection."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, context: ssl.SSLContext
    ) -> None:
        self._writer = writer
        self._tls = TlsSession(
            context, lambda: reader.read(CHUNK_BYTES), writer.write, server_side=True
        )

    async def handshake(self) -> dict[str, Any]:
        """Returns the certificate of the client.

        Raises ssl.SSLError, or ConnectionResetError if the client has closed the connection.
        """
        try:
            return await self._tls.handshake()
        except EOFError as error:
            raise ConnectionResetError("the TLS handshake failed: the client has left") from error

    async def read(self) -> bytes:
        """The next bytes. Empty at the end of the connection."""
        return await self._tls.read(CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        """Waits while the client does not read."""
        self._tls.write(data)
        await self._writer.drain()

    async def close(self) -> None:
        """Ends the connection in good order, or soon."""
        self._tls.finish()
        self._writer.close()
        try:
            async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                await self._writer.wait_closed()
        except OSError:
            pass
        finally:
            self._writer.transport.abort()
