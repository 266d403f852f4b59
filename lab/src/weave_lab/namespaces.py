"""Holds namespaces by file descriptors, so that their numbers stay unique.

The kernel reuses the number of a namespace that is gone, perhaps for another lab. Code that uses
these numbers, for example to end all processes inside, must hold the namespaces.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import resource
from collections.abc import Iterable
from pathlib import Path
from typing import Self

from weave_lab import syscalls

# linux/nsfs.h
_NS_GET_NSTYPE = 0xB703


class HeldNamespaces:
    """Namespaces that exist until `close`. Paths that lead to none are ignored."""

    def __init__(self, paths: Iterable[Path]) -> None:
        # A node may have more pods than the usual soft limit of 1,024.
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self._descriptors: list[int] = []
        found = set()
        for path in paths:
            with contextlib.suppress(OSError):
                descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
                self._descriptors.append(descriptor)
                # Fails if the file is not a namespace. Its name does not show that: a namespace
                # with a path has the name of this path.
                kind = fcntl.ioctl(descriptor, _NS_GET_NSTYPE)
                if kind in (syscalls.CLONE_NEWNET, syscalls.CLONE_NEWNS):
                    found.add(os.fstat(descriptor).st_ino)
        self.numbers = frozenset(found)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Releases the namespaces. Idempotent."""
        while self._descriptors:
            os.close(self._descriptors.pop())
