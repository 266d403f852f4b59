"""Where the compiled parts of a node are: in the installed package, a checkout, or the image."""

from __future__ import annotations

import os
import sys
from pathlib import Path

# Each file, and the folder of its Makefile.
SOURCES = {
    "weave-net": "services/cni-shim/exec",
    "flow_cache.o": "services/router/bpf",
    "sleeve.so": "services/sleeve/packets",
    "copier.so": "services/gossip/copier",
}
# A wheel installs on any machine, but has these files only for the architecture that built it.
FOLDER = f"libexec/{os.uname().machine if sys.platform == 'linux' else sys.platform}"
_PACKAGE = Path(__file__).resolve().parent


def installed(name: str) -> Path:
    """The file in the package if it is there, else its place in the image."""
    path = _PACKAGE / FOLDER / name
    return path if path.exists() else Path("/usr/libexec/weave", name)


def find(name: str) -> Path:
    """Like `installed`, but a checkout takes the result of `make build`."""
    if _PACKAGE.match("libs/runtime/src/*"):
        return _PACKAGE.parents[3] / SOURCES[name] / "build" / name
    return installed(name)
