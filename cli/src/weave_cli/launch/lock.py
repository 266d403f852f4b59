"""One `weave launch` at a time. In the foreground it holds the lock for as long as it runs."""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import signal
import struct

from weave_cli.console.failure import Failure

_FLOCK = struct.Struct("hhqqi4x")


@functools.cache
def _descriptor() -> int:
    descriptor = os.open("/run/weave-launch.lock", os.O_RDWR | os.O_CREAT, 0o600)
    # The lock lasts across an exec.
    os.set_inheritable(descriptor, True)
    return descriptor


def holder() -> int | None:
    """The other process that has the lock. 0: it is in another PID namespace."""
    question = _FLOCK.pack(fcntl.F_WRLCK, 0, 0, 0, 0)
    kind, *_, pid = _FLOCK.unpack(fcntl.fcntl(_descriptor(), fcntl.F_GETLK, question))
    return None if kind == fcntl.F_UNLCK else int(pid)


def take() -> None:
    """Raises Failure if another process has the lock."""
    try:
        fcntl.lockf(_descriptor(), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        raise Failure("`weave launch` is already running; `weave stop` ends it") from None


def take_over() -> None:
    """Ends the process that has the lock, and waits for that."""
    if (pid := holder()) == 0:
        raise Failure("`weave launch` runs in another container: stop it there")
    if pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    fcntl.lockf(_descriptor(), fcntl.LOCK_EX)
