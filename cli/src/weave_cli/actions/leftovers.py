"""`weave reset --files`: removes the files of an installation after its services have stopped.

It needs no service, so it also works if the services cannot start any more.
"""

from __future__ import annotations

import contextlib
import shutil
import socket
from dataclasses import dataclass
from pathlib import Path

from weave_cli.actions import sandboxes
from weave_cli.console.failure import Failure
from weave_model.footprint import FOOTPRINT
from weave_runtime.filesystem import host_files

_BRIDGE = FOOTPRINT.bridge


@dataclass(frozen=True, slots=True)
class Places:
    """Folders with files of an installation."""

    run_dir: Path
    state_dir: Path = Path("/var/lib/weave")
    conf_dir: Path = Path("/etc/cni/net.d")
    bin_dir: Path = Path("/opt/cni/bin")
    devices: Path = Path("/sys/class/net")


def remove(places: Places, *, force: bool) -> str:
    """Removes our files and restores files that we had renamed. Returns one line for each.

    Files of other programs stay, also those of Weave Net with the same names. Idempotent.

    Raises Failure while a service runs. Without `force` also while our devices exist, because
    the services need the state to remove them.
    """
    if names := running(places.run_dir):
        raise Failure(f"still running: {', '.join(names)}; stop the services first")
    if not force and (places.devices / _BRIDGE).exists():
        raise Failure(
            f"the device {_BRIDGE} still exists: start the services and run `weave reset` first,"
            " or add --force"
        )
    paths = [
        *host_files.our_conflists(places.conf_dir),
        *host_files.our_executables(places.bin_dir),
        *(places.state_dir / name for name in host_files.STATE_FOLDERS),
        *_children(places.run_dir),
    ]
    lines = []
    for path in paths:
        try:
            if _remove(path):
                lines.append(f"removed: {path}")
        except OSError as error:
            raise Failure(f"{path} cannot be removed: {error.strerror}") from error
    for folder in (places.conf_dir, places.bin_dir):
        lines += [f"put back: {path}" for path in host_files.put_back(folder)]
    lines += [
        f"kept, because weave-net did not create it: {path}" for path in _children(places.state_dir)
    ]
    lines += [f"removed: {path}" for path in sandboxes.let_go_of_all()]
    for folder in (places.state_dir, places.run_dir):
        # A mounted folder cannot be removed. It is empty, and that is enough.
        with contextlib.suppress(OSError):
            folder.rmdir()
    return "\n".join(lines)


def running(run_dir: Path) -> list[str]:
    """The folders of the services that accept connections."""
    return [path.parent.name for path in sorted(run_dir.glob("*/api.sock")) if _accepts(path)]


def _accepts(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        return probe.connect_ex(str(path)) == 0


def _children(folder: Path) -> list[Path]:
    return sorted(folder.iterdir()) if folder.is_dir() else []


def _remove(path: Path) -> bool:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
        return True
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    return True
