"""Readable texts for network errors: "connection refused", "no route to host"."""

from __future__ import annotations

import os
import re
import socket
import ssl

# asyncio combines the errors of several addresses in one text.
_ERRNO = re.compile(r"\[Errno (\d+)\]")


def words_of(error: BaseException) -> str:
    """One short text in lower case, without addresses. The caller has already named them."""
    match error:
        case socket.gaierror():
            return (error.strerror or "the name cannot be resolved").lower()
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted: {error.verify_message.lower()}"
        case ssl.SSLError():
            return f"broken TLS: {(error.reason or 'unknown error').lower().replace('_', ' ')}"
        # error.strerror is not used, because asyncio adds the address to it.
        case OSError(errno=int(number)):
            return os.strerror(number).lower()
        case TimeoutError():
            return "no answer in time"
        case _:
            return _words_within(error)


def _words_within(error: BaseException) -> str:
    if numbers := _ERRNO.findall(str(error)):
        return " and ".join(dict.fromkeys(os.strerror(int(each)).lower() for each in numbers))
    # Clients such as redis wrap the error of the socket, often without `raise ... from`.
    inner = error.__cause__ or error.__context__
    return words_of(inner) if isinstance(inner, OSError) else str(error) or type(error).__name__
