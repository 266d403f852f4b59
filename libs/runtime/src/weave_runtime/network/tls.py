"""TLS over an existing byte stream.

asyncio's own TLS sends no alert when it refuses a certificate, so the other side would not learn
the reason. Its `start_tls` drops bytes that a reader has buffered. It also needs 256 KiB for each
connection.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

T = TypeVar("T")


class TlsSession:
    """One side of a session. `receive` returns no bytes at the end, and `send` does not block."""

    def __init__(
        self,
        context: ssl.SSLContext,
        receive: Callable[[], Awaitable[bytes]],
        send: Callable[[bytes], None],
        *,
        server_side: bool,
    ) -> None:
        self._receive = receive
        self._send = send
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)

    async def handshake(self) -> dict[str, Any]:
        """Returns the other side's certificate. Raises ssl.SSLError, or EOFError at the end."""
        try:
            await self._complete(self._tls.do_handshake)
        finally:
            # After an error this is the alert.
            self._flush()
        return self._tls.getpeercert() or {}

    async def read(self, most: int) -> bytes:
        """The next bytes, or none at the end. Raises ssl.SSLError."""
        try:
            return await self._complete(lambda: self._tls.read(most))
        except EOFError:
            return b""

    def write(self, data: bytes) -> None:
        """Encrypts and sends."""
        if data:
            self._tls.write(data)
            self._flush()

    def finish(self) -> None:
        """Sends "close notify"."""
        # `unwrap` then fails, because the answer is not here yet.
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()

    async def _complete(self, step: Callable[[], T]) -> T:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self._flush()
            if not (data := await self._receive()):
                raise EOFError
            self._incoming.write(data)

    def _flush(self) -> None:
        if data := self._outgoing.read():
            self._send(data)
