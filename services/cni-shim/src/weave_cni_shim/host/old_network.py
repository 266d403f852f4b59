"""The files of an old network on a host."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from weave_cni_shim.host.precedence import SUFFIXES
from weave_runtime.filesystem import host_files
lazy from weave_kubernetes.old_networks import ALL, REMAINS

# Packages of container runtimes bring such configurations.
_DEFAULTS = ("loopback", "bridge", "ptp")


@dataclass(frozen=True, slots=True)
class Foreign:
    """A CNI configuration of another program. One that cannot be read has no `types`."""

    path: Path
    types: tuple[str, ...] = ()
    network: str = ""
    # What a runtime passes to its first plugin.
    stdin: str = ""

    @property
    def is_old(self) -> bool:
        """Whether it is that of a network that a cluster can migrate from."""
        return bool(self.types) and any(each.plugin == self.types[0] for each in ALL)


def old_configuration(conf_dir: Path) -> Foreign | None:
    """The configuration of the old network, if the host has one."""
    return next((each for each in _configurations(conf_dir) if each.is_old), None)


def why_not_replaceable(ours: Path, chain: Collection[str]) -> str:
    """What new pods would lose with the conflist `ours`, or why they would not get it."""
    for each in _configurations(ours.parent):
        name, is_first = each.path.name, each.path.name < ours.name
        if not each.types:
            return f"{name} cannot be read: repair or remove it"
        if each.types[0] in _DEFAULTS and not is_first:
            continue
        if not each.is_old:
            return f"{name} calls {each.types[0]}, which a switch cannot keep: remove it first"
        if each.types[0] in host_files.EXECUTABLES:
            return "Weave Net has the name of our executable: install with another port"
        remedies = {"portmap": "set cni.hostPort=true", "bandwidth": "set cni.bandwidth=true"}
        if lost := [plugin for plugin in each.types if plugin in remedies and plugin not in chain]:
            return f"{name} chains {lost[0]}, which new pods would lose: {remedies[lost[0]]}"
        return f"{name} sorts before {ours.name}: rename it" if is_first else ""
    return ""


def remove_files(conf_dir: Path, bin_dir: Path, state_root: Path) -> Iterator[Path]:
    """Removes each file of the old network, and yields it. Raises OSError."""
    executables = (path for pattern in REMAINS.executables for path in bin_dir.glob(pattern))
    for path in (
        *(each.path for each in _configurations(conf_dir) if each.is_old),
        *(path for path in executables if not host_files.is_our_executable(path)),
        *(path for pattern in REMAINS.conf_files for path in conf_dir.glob(pattern)),
        *(state_root / name for name in REMAINS.state_files),
    ):
        if os.path.lexists(path):
            path.unlink()
            yield path


def read(path: Path) -> Foreign:
    """Reads a list of plugins, or the configuration of a single one."""
    try:
        body: Any = json.loads(path.read_bytes())
        plugins = body.get("plugins", [body])
        first = plugins[0] | {key: body[key] for key in ("name", "cniVersion") if key in body}
        types = tuple(str(plugin["type"]) for plugin in plugins)
        return Foreign(path, types, str(body.get("name", "")), json.dumps(first))
    except OSError, ValueError, LookupError, TypeError, AttributeError, RecursionError:
        return Foreign(path)


def _configurations(conf_dir: Path) -> Iterator[Foreign]:
    """In the order of a runtime."""
    for path in sorted(conf_dir.glob("*")):
        if path.name.endswith(SUFFIXES) and not (path.is_dir() or host_files.is_our_conflist(path)):
            yield read(path)
