"""The certificates of the node and of the authority that signs those of clients."""

from __future__ import annotations

import asyncio
import datetime as dt
import logging
import ssl
import time
from pathlib import Path

from cryptography import x509

from weave_model.errors import NotReady
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

# The names in a Secret of the type kubernetes.io/tls.
CERTIFICATE, KEY, AUTHORITY = "tls.crt", "tls.key", "ca.crt"
# How long before its end the log warns about the certificate of this node.
_WARNING_S = 14 * 86400
# After an install, the kubelet may need two minutes to show a new Secret.
_FIRST_FILES_S = 180.0
_CHECK_S = 2.0
_REVOCATIONS = b"-----BEGIN X509 CRL-----"

log = logging.getLogger(__name__)
log.addFilter(once_per(600))


class Certificates:
    """Gives the TLS settings for each new connection, so renewed files need no restart."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._context: ssl.SSLContext | None = None
        self._loaded: object = None
        self._end: dt.datetime | None = None

    def problem(self) -> str:
        """Why the current files cannot be used. Empty: they can."""
        try:
            self._refresh()
        except (OSError, ValueError) as error:
            return f"the certificates in {self._folder} cannot be used: {_reason(error)}"
        return ""

    async def keep_checking(self) -> None:
        """Reports files that stay unusable, until it is cancelled."""
        loading, now = Retried("load the certificates"), asyncio.get_running_loop().time
        due = now() + _FIRST_FILES_S
        while True:
            problem = self.problem()
            if self._context or now() >= due:
                loading.note(problem)
            await pulse(_CHECK_S)

    def warning(self) -> str:
        """Says when the certificate of this node ends, if that is soon or in the past."""
        if self._end is None or self._end.timestamp() > time.time() + _WARNING_S:
            return ""
        return f"the certificate of this node is valid until {self._end:%Y-%m-%d %H:%M} UTC"

    def context(self) -> ssl.SSLContext:
        """The settings of the current files, or of the last ones that were valid.

        Raises NotReady if there were none.
        """
        if problem := self.problem():
            if self._context is None:
                raise NotReady(problem)
            log.warning("%s; new connections use the previous ones", problem)
        if warning := self.warning():
            log.warning("%s; then clients refuse it", warning)
        assert self._context
        return self._context

    def _refresh(self) -> None:
        paths = [self._folder / name for name in (CERTIFICATE, KEY, AUTHORITY)]
        states = [path.stat() for path in paths]
        present = [(state.st_ino, state.st_mtime_ns, state.st_size) for state in states]
        if present == self._loaded:
            return
        self._context = _load(*paths)
        self._end = x509.load_pem_x509_certificate(paths[0].read_bytes()).not_valid_after_utc
        self._loaded = present


def _load(certificate: Path, key: Path, authority: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(certificate, key, password=_refuse_to_ask)
    context.load_verify_locations(cafile=authority)
    if _REVOCATIONS in authority.read_bytes():
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    # Otherwise a client could continue a session without showing its certificate again.
    context.num_tickets = 0
    # gRPC clients refuse a server that does not choose HTTP/2.
    context.set_alpn_protocols(["h2"])
    return context


def _refuse_to_ask() -> str:
    """Without it, OpenSSL would stop the process until a passphrase is typed in."""
    raise ValueError(
        "the key has a passphrase; write it without one, for example with openssl pkey"
    )


def _reason(error: OSError | ValueError) -> str:
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.lower().replace("_", " ")
    return str(error)
