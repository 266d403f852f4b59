"""System calls that Python lacks, or a Python for old systems, such as conda's."""

from __future__ import annotations

import ctypes
import errno
import os
from pathlib import Path

# sched.h and sys/mount.h
CLONE_NEWNS = 0x00020000
CLONE_NEWUTS = 0x04000000
CLONE_NEWNET = 0x40000000
MS_RDONLY = 0x1
MS_NOSUID = 0x2
MS_NODEV = 0x4
MS_REMOUNT = 0x20
MS_BIND = 0x1000
MS_MOVE = 0x2000
MS_REC = 0x4000
MS_PRIVATE = 0x40000
MS_SLAVE = 0x80000
MS_SHARED = 0x100000
MNT_DETACH = 0x2
# The same on amd64 and arm64.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434

_LIBC = ctypes.CDLL(None, use_errno=True)


def unshare(flags: int) -> None:
    """Gives this process new namespaces of the kinds in `flags`. Raises OSError."""
    _check(_LIBC.unshare(ctypes.c_int(flags)), "unshare")


def mount(source: str, target: Path, kind: str = "", flags: int = 0, options: str = "") -> None:
    """mount(2). Raises OSError with the target."""
    result = _LIBC.mount(
        source.encode(),
        os.fsencode(target),
        kind.encode() or None,
        ctypes.c_ulong(flags),
        options.encode() or None,
    )
    _check(result, str(target))


def detach(target: Path) -> None:
    """Removes the topmost mount on `target` with everything below it. Succeeds if there is none."""
    if _LIBC.umount2(os.fsencode(target), ctypes.c_int(MNT_DETACH)) != 0:
        number = ctypes.get_errno()
        if number not in (errno.EINVAL, errno.ENOENT):
            raise OSError(number, os.strerror(number), str(target))


def set_hostname(name: str) -> None:
    """Sets the host name in this UTS namespace. Raises OSError."""
    raw = name.encode()
    _check(_LIBC.sethostname(raw, ctypes.c_size_t(len(raw))), name)


def open_process(pid: int) -> int:
    """pidfd_open(2). Raises OSError."""
    descriptor: int = _LIBC.syscall(ctypes.c_long(_PIDFD_OPEN), pid, 0)
    _check(min(descriptor, 0), f"process {pid}")
    return descriptor


def send_signal(descriptor: int, number: int) -> None:
    """pidfd_send_signal(2). Raises OSError."""
    _check(_LIBC.syscall(ctypes.c_long(_PIDFD_SEND_SIGNAL), descriptor, number, None, 0), "signal")


def _check(result: int, subject: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), subject)
