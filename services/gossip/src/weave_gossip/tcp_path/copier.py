"""The library that copies datagrams (services/gossip/copier). Its loop runs without the GIL."""

from __future__ import annotations

import ctypes
import enum
import select
import time
from ctypes import c_char_p, c_int, c_int64, c_size_t, c_void_p
from dataclasses import dataclass
from pathlib import Path

from weave_gossip.tcp_path.trial import HANDSHAKE_BYTES

_INSTALLED = Path("/usr/libexec/weave/copier.so")
_BUILT = Path(__file__).resolve().parents[3] / "copier" / "build" / "copier.so"
_NS = 1e9


class Reason(enum.IntEnum):
    """Why the loop has stopped."""

    TIME_IS_OVER = 0
    OTHER_DESCRIPTOR = 1
    PATH_ENDED = 2
    HANDSHAKE = 3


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
        library = ctypes.CDLL(str(_BUILT if _BUILT.exists() else _INSTALLED))
        library.copier_new.restype = c_void_p
        library.copier_unused.restype = c_int64
        library.copier_add.argtypes = (c_void_p, c_int, c_int, c_char_p, c_size_t)
        library.copier_remove.argtypes = library.copier_unused.argtypes = (c_void_p, c_int)
        library.copier_free.argtypes = (c_void_p,)
        library.copier_run.argtypes = (c_void_p, c_int64, ctypes.POINTER(c_int), c_char_p)
        self._library = library
        self._poll = select.epoll()
        self._copier = library.copier_new(self._poll.fileno())

    def watch(self, descriptor: int) -> None:
        """`run` stops when this one can be read."""
        self._poll.register(descriptor, select.EPOLLIN)

    def forget(self, descriptor: int) -> None:
        """The reverse of `watch`."""
        self._poll.unregister(descriptor)

    def add(self, connection: int, local: int, began: bytes) -> None:
        """Copies between these two from now on. `began`: bytes of the connection that were read
        already. Raises ValueError if WireGuard cannot have sent them."""
        if not self._library.copier_add(self._copier, connection, local, began, len(began)):
            raise ValueError("no datagrams of WireGuard")

    def remove(self, connection: int) -> None:
        """The reverse of `add`. Both descriptors must still be open."""
        self._library.copier_remove(self._copier, connection)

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
