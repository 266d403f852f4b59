"""Converts errors to gRPC codes and back, with one table for both directions."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

import grpc

from weave_model.errors import (
    Aborted,
    Absent,
    AlreadyThere,
    Conflict,
    DomainError,
    ErrorKind,
    Exhausted,
    Invalid,
    NotReady,
    TimedOut,
    Unsupported,
)

_CODES = {
    ErrorKind.INVALID: grpc.StatusCode.INVALID_ARGUMENT,
    ErrorKind.ABSENT: grpc.StatusCode.NOT_FOUND,
    ErrorKind.EXHAUSTED: grpc.StatusCode.RESOURCE_EXHAUSTED,
    ErrorKind.NOT_READY: grpc.StatusCode.UNAVAILABLE,
    ErrorKind.CONFLICT: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorKind.ALREADY_THERE: grpc.StatusCode.ALREADY_EXISTS,
    ErrorKind.ABORTED: grpc.StatusCode.ABORTED,
    ErrorKind.TIMED_OUT: grpc.StatusCode.DEADLINE_EXCEEDED,
    ErrorKind.UNSUPPORTED: grpc.StatusCode.UNIMPLEMENTED,
    ErrorKind.INTERNAL: grpc.StatusCode.INTERNAL,
}
_ERRORS: dict[grpc.StatusCode, type[DomainError]] = {
    _CODES[error.kind]: error
    for error in (
        *(Invalid, Absent, Exhausted, NotReady, Conflict),
        *(AlreadyThere, Aborted, TimedOut, Unsupported, DomainError),
    )
}


_WENT_AWAY = "the service went away during the call"
# gRPC's own texts start like this. Texts of services are not changed.
_NO_CONNECTION = "failed to connect to all addresses"
# gRPC's text contains the path of the socket twice: `.../<service>/api.sock`.
_SOCKET = re.compile(r"unix:\S*?([^/\s]+)/[^/\s]+\.sock")
_SOCKET_WORDS = {
    "No such file or directory": "socket absent",
    "Connection refused": "no process listens",
    "Permission denied": "the socket may not be used",
    "Failed parsing HTTP/2": "the listening process does not speak gRPC",
}
_CALL_WORDS = {
    "Deadline Exceeded": "no answer in time",
    "Socket closed": _WENT_AWAY,
    "Stream removed": _WENT_AWAY,
    "Connection reset": _WENT_AWAY,
    "recvmsg:": _WENT_AWAY,
    "sendmsg:": _WENT_AWAY,
    "GOAWAY received": _WENT_AWAY,
    "Cancelling all calls": _WENT_AWAY,
}


def status_of(error: Exception) -> tuple[grpc.StatusCode, str] | None:
    """The code and text for the caller. None for an unexpected error.

    An error from another service is passed on unchanged.
    """
    match error:
        case DomainError():
            return _CODES[error.kind], str(error)
        case grpc.aio.AioRpcError():
            return error.code(), reason_of(error)
        case TimeoutError():
            return grpc.StatusCode.DEADLINE_EXCEEDED, str(error) or "not done in time"
        case _:
            return None


def error_of(error: grpc.aio.AioRpcError) -> DomainError:
    """The domain error for the answer of another service. NotReady if the service is down."""
    kind = NotReady if is_away(error) else _ERRORS.get(error.code(), DomainError)
    return kind(reason_of(error))


@contextlib.contextmanager
def domain_errors() -> Iterator[None]:
    """Turns the failure of an RPC into its domain error. See `error_of`."""
    try:
        yield
    except grpc.aio.AioRpcError as error:
        raise error_of(error) from error


def is_away(error: grpc.aio.AioRpcError) -> bool:
    """Whether the service did not answer, because there is no connection or it was lost."""
    text = error.details() or ""
    return text.startswith(_NO_CONNECTION) or reason_of(error) == _WENT_AWAY


def reason_of(error: grpc.aio.AioRpcError) -> str:
    """Why a call failed: the text of the other service, or a short one for connection errors.

    For example "ipam: socket absent".
    """
    text = " ".join((error.details() or "").split())
    if not text:
        return error.code().name.lower().replace("_", " ")
    if text.startswith(_NO_CONNECTION):
        socket = _SOCKET.search(text)
        found = (words for raw, words in _SOCKET_WORDS.items() if raw in text)
        return f"{socket[1] if socket else 'the service'}: {next(found, 'unreachable')}"
    for beginning, words in _CALL_WORDS.items():
        if text.startswith(beginning):
            return words
    return text
