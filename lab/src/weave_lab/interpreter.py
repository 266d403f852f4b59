"""Makes sure that the users of the services can read the interpreter and the packages.

They cannot enter a checkout in a home directory of mode 0700, such as Debian's /root. So inside a
node's mount namespace an open directory replaces it, which only shows the needed paths (see
node_init). The whole checkout is among these, because tests and benchmarks execute its files in
nodes.
"""

from __future__ import annotations

import importlib.util
import stat
import sys
from pathlib import Path

from weave_lab.command import run
from weave_lab.errors import LabError
from weave_lab.executable import checkout
from weave_lab.services import SERVICES, Service

PACKAGES = (
    "weave",
    "weave_model",
    "weave_runtime",
    "weave_cli",
    "weave_client",
    "weave_lab",
    *(service.module for service in SERVICES),
)


def needed_folders() -> list[Path]:
    """The directories that programs in a node read: interpreter, libraries, our
    packages, the checkout."""
    folders = {Path(sys.prefix), Path(sys.base_prefix), Path(sys.executable).resolve().parent}
    if top := checkout():
        folders |= opened(top)
    for name in PACKAGES:
        spec = importlib.util.find_spec(name)
        if spec is None or not spec.submodule_search_locations:
            raise LabError(f"the package {name} is not installed here; run `make setup`")
        folders.update(Path(each).resolve() for each in spec.submodule_search_locations)
    return sorted(
        folder for folder in folders if not any(other in folder.parents for other in folders)
    )


def opened(folder: Path) -> set[Path]:
    """The directory itself. If other users may not enter it (umask 077), the directories in it."""
    if folder.stat().st_mode & stat.S_IXOTH:
        return {folder}
    return {path for path in folder.iterdir() if path.is_dir()}


def covers(folders: list[Path]) -> dict[str, list[str]]:
    """Maps each closed directory on the way to the needed ones to the paths
    that it must still show."""
    found: dict[str, list[str]] = {}
    for folder in folders:
        for ancestor in reversed(folder.parents):
            if not ancestor.stat().st_mode & stat.S_IXOTH:
                found.setdefault(str(ancestor), []).append(str(folder))
                break
    return found


def verify(enter: list[str], service: Service) -> None:
    """Loads the package of a service as its user inside a node (`enter` is the command for that).

    Raises LabError with the first path that the user cannot enter.
    """
    probe = [*enter, *service.command()[: service.command().index(sys.executable)]]
    paths = [path for folder in needed_folders() for path in (*reversed(folder.parents), folder)]
    first_closed = 'for path; do test -x "$path" || { echo "$path"; exit; }; done'
    closed = run([*probe, "sh", "-c", first_closed, "sh", *map(str, paths)]).stdout.strip()
    if closed:
        raise LabError(
            f"uid {service.uid} ({service.name}) may not enter {closed};"
            f" run `chmod o+rx {closed}` or put the checkout elsewhere"
        )
    done = run([*probe, sys.executable, "-c", f"import {service.module}, weave_runtime"])
    if done.returncode != 0:
        reason = (done.stderr.strip() or f"status {done.returncode}").splitlines()[-1]
        raise LabError(
            f"uid {service.uid} ({service.name}) cannot load {service.module}"
            f" with {sys.executable}: {reason}"
        )
