"""Control groups of a lab's containers: their paths, and their removal."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

_MOUNTS = Path("/sys/fs/cgroup")
_ROOT = "weave-lab"


def parent(lab: str) -> str:
    """The group for all containers of a lab, in the form that a runtime uses
    (CRI: `cgroup_parent`)."""
    return f"/{_ROOT}/{lab}"


def left(lab: str) -> Iterator[Path]:
    """The existing groups of the lab in all hierarchies."""
    # Version 2 has one hierarchy. Version 1 has one per controller.
    yield from _MOUNTS.glob(f"{_ROOT}/{lab}")
    yield from _MOUNTS.glob(f"*/{_ROOT}/{lab}")


def members(lab: str) -> set[int]:
    """The processes in the groups of the lab."""
    found: set[int] = set()
    for path in (each for top in left(lab) for each in top.rglob("cgroup.procs")):
        with contextlib.suppress(OSError):
            found.update(map(int, path.read_text().split()))
    # 0 stands for a process in another PID namespace.
    return found - {0}


def remove(lab: str) -> None:
    """Removes the groups. All their processes must have ended. Idempotent."""
    for top in list(left(lab)):
        folders = [path for path in top.rglob("*") if path.is_dir()]
        # Only empty groups can be removed, so those of other labs stay.
        for folder in (*sorted(folders, reverse=True), top, top.parent):
            with contextlib.suppress(OSError):
                folder.rmdir()
