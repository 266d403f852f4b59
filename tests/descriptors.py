"""The descriptors of a process on a full node."""

import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path


@contextmanager
def file_limit(soft: int) -> Iterator[None]:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


@contextmanager
def high_descriptors() -> Iterator[None]:
    """Takes those that select() can handle. Services of a lab inherit them."""
    with file_limit(4096), ExitStack() as stack:
        for _ in range(1024):
            os.set_inheritable(stack.enter_context(Path(os.devnull).open()).fileno(), True)
        yield
