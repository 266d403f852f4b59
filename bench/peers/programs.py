"""The folder in which the user has the programs of the peers."""

from __future__ import annotations

import os
from pathlib import Path

from bench.plugin import BenchError

_PROGRAMS = {
    "calico-node": "Calico's agent",
    "calico": "Calico's CNI plugin",
    "kube-router": "kube-router's agent",
}
MANIFEST = "calico-vxlan.yaml"
_DATA = {
    MANIFEST: "Calico's manifest of the same version, for its CRDs",
    "bpf/*.o": "Calico's eBPF objects, which its agent expects in /usr/lib/calico/bpf",
}


def require(folder: Path, *, only_calico: bool = False) -> None:
    """Raises BenchError with a line for each file that is missing or cannot be run.

    With `only_calico`, the files for Calico with iptables are enough.
    """
    faults = [
        f"{name} is missing: {content}"
        for name, content in (_PROGRAMS | _DATA).items()
        if not any(path.is_file() for path in folder.glob(name))
        and (name.startswith("calico") or not only_calico)
    ]
    faults += [
        f"{name} is not executable"
        for name in _PROGRAMS
        if (folder / name).is_file() and not os.access(folder / name, os.X_OK)
    ]
    if faults:
        raise BenchError(
            "\n  ".join([f"the folder of the peers, {folder}, is incomplete:", *faults])
        )


def seen_from_nodes(folder: Path) -> Path:
    """A node hides closed directories such as /root, so the path leads through this process."""
    return Path(f"/proc/{os.getpid()}/root{folder.resolve()}")
