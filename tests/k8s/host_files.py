"""Programs of this machine as files of an image, because the tests download no images."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from tests.k8s.cluster import ClusterError


def with_libraries(*programs: str) -> dict[str, bytes]:
    """The programs and all libraries that they need, by path without the first slash."""
    files: dict[str, bytes] = {}
    for program in programs:
        found = shutil.which(program)
        if found is None:
            raise ClusterError(f"{program} is missing; `make system` installs it")
        needed = subprocess.run(["ldd", found], capture_output=True, text=True, check=True).stdout
        for each in (found, *re.findall(r"(/\S+) \(0x", needed)):
            # An image has no ld.so.cache, so its loader looks only in the usual folders.
            is_usual = each == found or each.startswith(("/lib", "/usr/lib"))
            path = each.removeprefix("/") if is_usual else f"lib/{Path(each).name}"
            files[path] = Path(each).read_bytes()
    return files
