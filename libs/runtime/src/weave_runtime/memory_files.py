"""Files that never reach a disk."""

from __future__ import annotations

import os

_MFD_CLOEXEC = 1


def create(name: str) -> int:
    """`os.memfd_create`, which a Python for old systems lacks, such as conda's. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
