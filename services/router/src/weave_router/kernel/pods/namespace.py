"""Runs work inside another network namespace.

A thread must not stay in a sandbox, or it would do its next work in the wrong network. So it ends
afterwards, or returns before it does anything else.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import functools
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Generic, Self, TypeVar

from weave_router.core.attach.identity import SandboxIdentity

OWN_NAMESPACE = "/proc/thread-self/ns/net"

_CLONE_NEWNET = 0x40000000
# linux/nsfs.h: the kind of namespace of a file.
_NS_GET_NSTYPE = 0xB703
# asm-generic/socket.h. Python has no name for it.
_SO_NETNS_COOKIE = 71
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_LIBC = ctypes.CDLL(None, use_errno=True)

# How soon a thread tries again to leave a namespace.
_RETURN_RETRY_S = 0.01

T = TypeVar("T")


class OpenedNamespace:
    """An open network namespace. It stays alive while it is open."""

    def __init__(self, path: str) -> None:
        """Raises OSError: FileNotFoundError, or EINVAL if the file is not a network namespace."""
        # All namespaces are in one file system. Other files are not even opened, because this can
        # have an effect: a watchdog device begins to count.
        if identity(path)[0] != identity(OWN_NAMESPACE)[0]:
            raise OSError(errno.EINVAL, "it is not a namespace")
        self.fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        try:
            if fcntl.ioctl(self.fd, _NS_GET_NSTYPE) != _CLONE_NEWNET:
                raise OSError(errno.EINVAL, "it is another kind of namespace")
        except OSError as error:
            os.close(self.fd)
            if error.errno == errno.ENOTTY:
                raise OSError(errno.EINVAL, "it is not a namespace") from error
            raise
        self.identity = identity(self.fd)

    def close(self) -> None:
        """Closes it."""
        os.close(self.fd)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()


def create() -> OpenedNamespace:
    """Creates a network namespace without a name. It ends when it is closed. Raises OSError."""
    outcome: _Outcome[OpenedNamespace] = _Outcome()

    def make() -> OpenedNamespace:
        if _LIBC.unshare(_CLONE_NEWNET) != 0:
            code = ctypes.get_errno()
            raise OSError(code, f"cannot create a namespace: {os.strerror(code)}")
        return OpenedNamespace(OWN_NAMESPACE)

    thread = threading.Thread(target=outcome.of, args=(make,), name="new-sandbox", daemon=True)
    thread.start()
    thread.join()
    return outcome.result()


def identity(path_or_fd: str | int) -> tuple[int, int]:
    """Device and inode. They are equal if, and only if, two paths lead to the same
    namespace. Raises OSError."""
    status = os.stat(path_or_fd)  # noqa: PTH116 - also of an open file
    return status.st_dev, status.st_ino


def identify(namespace: OpenedNamespace) -> SandboxIdentity:
    """Identifies this namespace among all others. Raises OSError if it cannot be entered."""
    return identity_of(namespace, run_inside(namespace, own_cookie))


def identity_of(namespace: OpenedNamespace, cookie: int) -> SandboxIdentity:
    """Like `identify`, with a cookie that was read before."""
    return SandboxIdentity(_boot_id(), *namespace.identity, cookie)


@functools.cache
def _boot_id() -> str:
    return _BOOT_ID.read_text().strip()


def own_cookie() -> int:
    """The cookie of the calling thread's namespace. 0: the kernel does not report it."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as probe:
        try:
            raw = probe.getsockopt(socket.SOL_SOCKET, _SO_NETNS_COOKIE, 8)
        except OSError:
            return 0
    return int.from_bytes(raw, sys.byteorder)


def run_inside(namespace: OpenedNamespace, work: Callable[[], T]) -> T:
    """Runs `work` in a new thread inside the namespace. Returns its result or raises its error.

    Blocks until it is done. Raises OSError if the namespace cannot be entered or no thread can
    start.
    """
    outcome: _Outcome[T] = _Outcome()

    def enter_and_work() -> T:
        _enter(namespace.fd)
        return work()

    thread = threading.Thread(
        target=outcome.of, args=(enter_and_work,), name="in-sandbox", daemon=True
    )
    try:
        thread.start()
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, str(error)) from error
    thread.join()
    return outcome.result()


def visit(namespace: OpenedNamespace, work: Callable[[], T]) -> T:
    """Like `run_inside`, but in the calling thread, which saves 0.3 ms. Not for the main thread.

    Returns when the thread is back in its own namespace.
    """
    own = os.open(OWN_NAMESPACE, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _enter(namespace.fd)
        try:
            return work()
        finally:
            # It needs no more rights than the way in, but a little memory.
            while _LIBC.setns(own, _CLONE_NEWNET) != 0:
                time.sleep(_RETURN_RETRY_S)
    finally:
        os.close(own)


class _Outcome(Generic[T]):
    """The result of work in another thread."""

    def __init__(self) -> None:
        self._value: T | None = None
        self._error: BaseException | None = None

    def of(self, work: Callable[[], T]) -> None:
        """Does the work, and keeps its result or its error."""
        try:
            self._value = work()
        except BaseException as error:  # noqa: BLE001 - raised again by the caller's thread
            self._error = error

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # set, as there was no error


def _enter(fd: int) -> None:
    if _LIBC.setns(fd, _CLONE_NEWNET) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"cannot enter the namespace: {os.strerror(code)}")
