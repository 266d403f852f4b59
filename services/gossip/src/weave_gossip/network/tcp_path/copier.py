"""The library that copies datagrams (services/gossip/copier). Its loop runs without the GIL."""

from __future__ import annotations

import ctypes
import enum
import select
import time
from ctypes import c_bool, c_char_p, c_int, c_int64, c_size_t, c_void_p
from dataclasses import dataclass

from weave_gossip.network.tcp_path.orders import Tls
from weave_gossip.network.tcp_path.trial import HANDSHAKE_BYTES
from weave_runtime import compiled

_NS = 1e9


class Reason(enum.IntEnum):
    """Why the loop has stopped."""

    TIME_IS_OVER = 0
    OTHER_DESCRIPTOR = 1
    PATH_ENDED = 2
    HANDSHAKE = 3
    PATH_OPENED = 4


@dataclass(frozen=True, slots=True)
class Stop:
    """`descriptor`: the one that can be read, or the connection of a path. `handshake`: a
    message of a handshake, which WireGuard has sent. The connection gets it with the next `run`."""

    reason: Reason
    descriptor: int
    handshake: bytes


class Copier:
    """Copies the datagrams of all paths in one thread."""

    def __init__(self) -> None:
        library = ctypes.CDLL(str(compiled.find("copier.so")))
        library.copier_new.restype = c_void_p
        library.copier_unused.restype = c_int64
        library.copier_add.argtypes = (c_void_p, c_int, c_int, c_void_p, c_char_p, c_size_t)
        library.copier_failure.restype = c_char_p
        library.copier_failure.argtypes = (c_void_p, c_int)
        library.tls_context.restype = library.tls_new.restype = c_void_p
        library.tls_new.argtypes = (c_void_p, c_char_p, c_bool)
        library.copier_remove.argtypes = library.copier_unused.argtypes = (c_void_p, c_int)
        library.copier_free.argtypes = library.tls_context_free.argtypes = (c_void_p,)
        library.copier_run.argtypes = (c_void_p, c_int64, ctypes.POINTER(c_int), c_char_p)
        self._library = library
        # By the own certificate. gossip has one for each secret.
        self._contexts: dict[str, int] = {}
        self._poll = select.epoll()
        self._copier = library.copier_new(self._poll.fileno())

    def watch(self, descriptor: int) -> None:
        """`run` stops when this one can be read."""
        self._poll.register(descriptor, select.EPOLLIN)

    def forget(self, descriptor: int) -> None:
        """The reverse of `watch`."""
        self._poll.unregister(descriptor)

    def add(self, connection: int, local: int, began: bytes, tls: Tls) -> None:
        """Copies between these two, after the handshake of `tls`. `began`: bytes of the
        connection that were read already. Raises ValueError if they make no sense."""
        session = self._session(tls)
        if not self._library.copier_add(
            self._copier, connection, local, session, began, len(began)
        ):
            raise ValueError(self.remove(connection) or "no datagrams of WireGuard")

    def remove(self, connection: int) -> str:
        """The reverse of `add`. Both descriptors must still be open. Returns the failure of TLS, if
        there was one."""
        failure: bytes = self._library.copier_failure(self._copier, connection) or b""
        self._library.copier_remove(self._copier, connection)
        return failure.decode()

    def unused_s(self, connection: int) -> float:
        """For how long no datagram has come, from any side."""
        return float(self._library.copier_unused(self._copier, connection) / _NS)

    def run(self, seconds: float) -> Stop:
        """Copies until something else has to be done, or for this time."""
        descriptor, message = c_int(), ctypes.create_string_buffer(max(HANDSHAKE_BYTES.values()))
        until = time.monotonic_ns() + int(seconds * _NS)
        reason = self._library.copier_run(self._copier, until, ctypes.byref(descriptor), message)
        length = HANDSHAKE_BYTES.get(message.raw[:4], 0)
        return Stop(Reason(reason), descriptor.value, message.raw[:length])

    def close(self) -> None:
        """Frees its memory. Closes no descriptor of a path."""
        self._poll.close()
        self._library.copier_free(self._copier)
        for context in self._contexts.values():
            self._library.tls_context_free(context)

    def _session(self, tls: Tls) -> int:
        if tls.chain not in self._contexts:
            context = self._library.tls_context(tls.authority.encode(), tls.chain.encode())
            if context is None:
                raise ValueError("the own certificate is invalid")
            self._contexts[tls.chain] = context
        context = self._contexts[tls.chain]
        return int(self._library.tls_new(context, tls.peer.encode(), tls.is_dialler))
