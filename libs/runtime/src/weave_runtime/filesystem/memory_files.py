"""Files that never reach a disk."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable

_MFD_CLOEXEC = 1


def create(name: str) -> int:
    """`os.memfd_create`, which a Python for old systems lacks, such as conda's. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes

    descriptor = _of_libc()(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


@functools.cache
def _of_libc() -> Callable[[bytes, int], int]:
    """Once, because only the garbage collector frees what ctypes makes for a library."""
    import ctypes

    return ctypes.CDLL(None, use_errno=True).memfd_create
