"""TLS 1.3 over an existing stream. Both sides have a certificate."""

from __future__ import annotations

import asyncio
import os
import ssl
from dataclasses import dataclass
from typing import Any

from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.credentials import Credentials
from weave_gossip.network.link.framing import PlainStream
from weave_runtime.filesystem import memory_files
from weave_runtime.network.tls import TlsSession


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """The TLS contexts of one secret, one for each direction."""

    dialling: ssl.SSLContext
    listening: ssl.SSLContext
    # The process for TCP paths makes a context of its own.
    credentials: Credentials


class TlsStream:
    """A TLS session as a ByteStream, with the errors of links."""

    def __init__(self, plain: PlainStream, context: ssl.SSLContext, *, server_side: bool) -> None:
        self._plain = plain
        self._tls = TlsSession(context, plain.read_some, plain.write, server_side=server_side)
        self._certificate: dict[str, Any] = {}
        # In TLS 1.3 the dialling side ends its handshake before the other side has checked its
        # certificate. The first bytes that arrive prove that the certificate was accepted.
        self._is_proven = False

    async def handshake(self) -> None:
        """Runs the TLS handshake. Raises LinkError: SECRET_WRONG for a refused certificate."""
        try:
            self._certificate = await self._tls.handshake()
        except ssl.SSLError as error:
            raise LinkError(_refusal_for(error)) from error
        except EOFError as error:
            raise asyncio.IncompleteReadError(b"", None) from error

    def peer_common_name(self) -> str:
        """The name in the verified certificate of the other side."""
        for attributes in self._certificate.get("subject", ()):
            for attribute in attributes:
                if isinstance(attribute, tuple) and attribute[0] == "commonName":
                    return str(attribute[1])
        return ""

    async def read_exactly(self, count: int) -> bytes:
        """See ByteStream. Raises LinkError when the other side ended the TLS session."""
        chunks: list[bytes] = []
        missing = count
        while missing:
            try:
                chunk = await self._tls.read(missing)
            except ssl.SSLError as error:
                raise LinkError(_refusal_for(error, is_proven=self._is_proven)) from error
            if not chunk:
                raise asyncio.IncompleteReadError(b"".join(chunks), count)
            self._is_proven = True
            chunks.append(chunk)
            missing -= len(chunk)
        return b"".join(chunks)

    @property
    def local(self) -> tuple[Any, ...]:
        """See ByteStream."""
        return self._plain.local

    @property
    def received_at(self) -> float:
        """See ByteStream."""
        return self._plain.received_at

    @property
    def unsent(self) -> int:
        """See ByteStream."""
        return self._plain.unsent

    def write(self, data: bytes) -> None:
        """See ByteStream."""
        self._tls.write(data)

    async def drain(self) -> None:
        """See ByteStream."""
        await self._plain.drain()

    def finish(self) -> None:
        """See ByteStream."""
        self._tls.finish()
        self._plain.finish()

    def abort(self) -> None:
        """See ByteStream."""
        self._plain.abort()


def _refusal_for(error: ssl.SSLError, *, is_proven: bool = False) -> Refusal:
    about_certificate = "CERTIFICATE" in (error.reason or "") or "ALERT" in (error.reason or "")
    if about_certificate and not is_proven:
        # The key id is the same, but not the authority: the other side knows our greeting, not our
        # secret.
        return Refusal(RefusalCode.SECRET_WRONG, "wrong secret")
    what = (error.reason or "unknown error").lower().replace("_", " ")
    return Refusal(RefusalCode.MALFORMED, f"broken TLS: {what}")


def make_contexts(credentials: Credentials) -> TlsContexts:
    """Contexts that present this peer's certificate and trust only the authority of the secret."""
    dialling = _context(ssl.PROTOCOL_TLS_CLIENT, credentials)
    listening = _context(ssl.PROTOCOL_TLS_SERVER, credentials)
    # Links last long, so tickets to resume a session are useless.
    listening.num_tickets = 0
    return TlsContexts(dialling, listening, credentials)


def _context(protocol: int, credentials: Credentials) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # The certificate names a peer, not a host. The handshake compares the name with the Hello.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=credentials.authority)
    _load_chain(context, credentials.chain.encode())
    return context


def _load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """The ssl module reads keys only from files. This file exists only in memory."""
    descriptor = memory_files.create("weave-certificate")
    try:
        os.write(descriptor, chain)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
