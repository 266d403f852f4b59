"""Recognises our own files in the CNI directories of a host, and renames those of others.

Weave Net's plugin and conflist have the same names as ours. Only the finish of a migration deletes
files of other programs. One that is in the way gets another name, until an uninstall.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from weave_model.footprint import FOOTPRINT

# The first sorts before the conflists of Weave Net and flannel.
EARLY_CONFLIST, _USUAL_CONFLIST = "05-weave.conflist", "10-weave.conflist"
CONFLIST = _USUAL_CONFLIST if FOOTPRINT.is_default else EARLY_CONFLIST
EXECUTABLES = ("weave-net", "weave-ipam") if FOOTPRINT.is_default else (FOOTPRINT.executable,)
# Our copies of reference plugins, for hosts without a usable one.
PLUGIN_COPIES = {"portmap": "weave-portmap", "bandwidth": "weave-bandwidth"}
# Runtimes read only *.conf, *.conflist and *.json.
ASIDE = ".disabled-by-weave-net"
# Below the run directory, an empty file: the host did not forward before the router started.
FORWARDING_NOTE = "launch/forwarding-was-off"
# The directories of our services in /var/lib/weave. Weave Net keeps weave-netdata.db there.
STATE_FOLDERS = ("cni", "gossip", "ipam", "npc", "redis", "remote", "router", "host", "launch")

# Our executable contains this text, and no other does.
_SOCKET = b"/run/weave/cni/exec.sock"


def is_our_executable(path: Path) -> bool:
    """Whether this is our host executable, of any release. Weave Net has a link there."""
    try:
        return not path.is_symlink() and _SOCKET in path.read_bytes()
    except OSError:
        return False


def our_executables(bin_dir: Path) -> list[Path]:
    """What an uninstall removes from the directory of the plugins."""
    own = filter(is_our_executable, (bin_dir / name for name in EXECUTABLES))
    return [*own, *filter(Path.exists, (bin_dir / name for name in PLUGIN_COPIES.values()))]


def is_our_conflist(path: Path) -> bool:
    """Whether this is our conflist, of any release."""
    try:
        return lists_our_plugin(json.loads(path.read_bytes()))
    except OSError, ValueError, RecursionError:
        return False


def lists_our_plugin(conflist: Any) -> bool:
    """Whether a parsed conflist has our entry. Other programs may have put theirs before it."""
    try:
        return any(
            entry["type"] == EXECUTABLES[0] and {"ips", "mac"} <= set(entry["capabilities"])
            for entry in conflist["plugins"]
        )
    except LookupError, TypeError:
        return False


def our_conflists(conf_dir: Path) -> list[Path]:
    """Our conflists under any of their names, in the order of a runtime."""
    return list(filter(is_our_conflist, (conf_dir / EARLY_CONFLIST, conf_dir / _USUAL_CONFLIST)))


def name_aside(path: Path) -> Path:
    """The name that `set_aside` gives a file."""
    return path.with_name(path.name + ASIDE)


def set_aside(path: Path) -> Path:
    """Renames a file so that no runtime reads it. Returns the new path. Raises OSError."""
    return path.rename(name_aside(path))


def put_back(folder: Path) -> list[Path]:
    """Gives all renamed files in a directory their old names back, unless those are in use.

    Returns the restored paths. Raises OSError.
    """
    names = []
    for aside in sorted(folder.glob(f"*{ASIDE}")):
        path = aside.with_name(aside.name.removesuffix(ASIDE))
        if not os.path.lexists(path):
            aside.rename(path)
            names.append(path)
    return names
