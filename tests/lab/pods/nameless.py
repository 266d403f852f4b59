"""A process in a network namespace without a name."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.waiting import wait_until
from weave_lab import Node


@contextlib.contextmanager
def nameless_process(node: Node) -> Iterator[subprocess.Popen[bytes]]:
    """A sleeping process on a node. It ends with the context at the latest."""
    shell = ["unshare", "--net", "sh", "-c", "ip link set lo up; exec sleep 600"]
    process = subprocess.Popen([*node.enter(), *shell])
    try:
        others = {namespace_of("self"), namespace_of(node.holder.pid)}
        wait_until(lambda: namespace_of(process.pid) not in others)
        yield process
    finally:
        process.kill()
        process.wait()


def namespace_of(pid: int | str) -> int:
    """The inode number of a process's network namespace."""
    return Path(f"/proc/{pid}/ns/net").stat().st_ino
