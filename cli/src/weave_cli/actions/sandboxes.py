"""Finds a network namespace by its path or name, or by a process or container in it.

`weave detach` must work after the namespace is gone. So the container id of an attachment is
derived from the user's word if possible.

The router must be able to open the path, and it cannot open paths below /proc. So the namespace of
a process needs a name in /run/netns. If it has none, it gets one here. As with `ip netns`, the name
keeps the namespace alive. It is removed with the last attachment.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import subprocess
from dataclasses import dataclass, field, replace
from pathlib import Path

from weave_cli.console.failure import Failure

NAMED = Path("/run/netns")
DOCKER = Path("/run/docker/netns")
# containerd keeps a folder for each running container here, also for those of Docker (`moby`).
CONTAINERS = Path("/run/containerd/io.containerd.runtime.v2.task")
PROC = Path("/proc")
# Programs that know containers by name.
ENGINES = ("docker", "podman", "nerdctl")

# Process ids have seven digits at most; container ids are longer.
_PID = re.compile(r"[0-9]{1,7}")
_FULL_ID = re.compile(r"[0-9a-f]{64}")
# Engines show this many characters of an id. Nobody chooses such a name by accident.
_SHORT_ID = 12
_FORBIDDEN = re.compile(r"[^a-zA-Z0-9_.\-]")
# Only names with these beginnings were created here, and only they are removed.
_OF_PROCESS = "weave-pid-"
_OF_CONTAINER = "weave-container-"
_GIVEN = (_OF_PROCESS, _OF_CONTAINER)
_COMMAND_TIMEOUT_S = 10


@dataclass(frozen=True, slots=True)
class Sandbox:
    """A network namespace.

    `container_id`: identifies its attachments. `netns`: its path, "" if it has none. `process`: a
    process in it, if known. `name`: the name that it gets here if it has none.
    """

    container_id: str
    netns: str
    process: str = ""
    name: str = ""
    # For a namespace that its path identifies: that path, even if it is gone.
    path: str = field(default="", compare=False)
    # The user's word is only the beginning of its id.
    is_guess: bool = field(default=False, compare=False)

    @property
    def unique_id(self) -> str:
        """An id that no other path has. `container_id` can be the same for several."""
        digest = hashlib.sha256(os.fsencode(self.path)).hexdigest()
        return f"path-{digest[:32]}"


def find(word: str) -> Sandbox:
    """Finds the namespace that `word` names, even one that is gone. An exact name comes before
    the beginning of an id. Raises Failure."""
    if "/" in word:
        path = _absolute(word)
        # The router cannot open files below /proc.
        is_of_process = path == _namespace(path.parent.parent.name)
        return _process(path.parent.parent.name) if is_of_process else _at(path)
    is_pid = _PID.fullmatch(word)
    if not is_pid and (NAMED / word).exists():
        return _named(word)
    if _FULL_ID.fullmatch(word) and (found := _container(word)):
        return found
    known, silent = _inspected(word)
    if known and not known.is_guess:
        if is_pid and _runs(word):
            raise Failure(
                f"{word} is both a process and the name of a container:"
                f" give {_namespace(word)}, or the id {known.container_id[:_SHORT_ID]}"
            )
        return known
    if is_pid:
        return _process(word)
    found = _container(word) or known
    if found is None:
        return _named(word)
    if silent and len(word) < _SHORT_ID:
        raise Failure(f"{silent} does not answer, so {word} may be a name there: give a longer id")
    return replace(found, is_guess=found.container_id != word)


def id_of(word: str) -> str:
    """The id of the container that an engine knows by exactly this name. Otherwise `word`."""
    if _FORBIDDEN.search(word) or os.path.exists(NAMED / word):  # noqa: PTH110 - never raises
        return word
    known, _ = _inspected(word)
    return known.container_id if known and not known.is_guess else word


def ended(container: str) -> Sandbox:
    """What is left of a container that no longer runs."""
    given = f"{_OF_CONTAINER}{container}"
    return Sandbox(container, _existing(NAMED / given), name=given)


def find_running(word: str) -> Sandbox:
    """As `find`, but only for an existing namespace. Gives it a name if it has none.

    Raises Failure.
    """
    sandbox = find(word)
    if sandbox.process and not sandbox.netns:
        return _name(sandbox)
    if not sandbox.netns:
        raise Failure(
            f"{word} is neither a network namespace (a path, a name below {NAMED}, a process)"
            " nor a running container (an id, or a name that docker, podman or nerdctl knows)"
        )
    if sandbox.process and not _is_in(sandbox.process, Path(sandbox.netns)):
        raise Failure(
            f"{sandbox.netns} belongs to an earlier process {word}; run `weave detach {word}` first"
        )
    return sandbox


def let_go(sandbox: Sandbox) -> None:
    """Removes the name that the namespace got here. Idempotent."""
    path = Path(sandbox.netns)
    if is_named_here(sandbox) and path.exists():
        _ip_netns("delete", path.name)


def let_go_of_all() -> list[Path]:
    """Removes all names that were created here, and returns their paths."""
    names = sorted(path for prefix in _GIVEN for path in NAMED.glob(f"{prefix}*"))
    for path in names:
        _ip_netns("delete", path.name)
    return names


def is_named_here(sandbox: Sandbox) -> bool:
    """Did the namespace get its name here?"""
    path = Path(sandbox.netns)
    return path.parent == NAMED and path.name.startswith(_GIVEN)


def _at(path: Path) -> Sandbox:
    if path.parent == NAMED:
        return _named(path.name)
    return Sandbox(_identity("netns", str(path).strip("/")), _existing(path), path=str(path))


def _named(name: str) -> Sandbox:
    return Sandbox(_identity("netns", name), _existing(NAMED / name), path=str(NAMED / name))


def _process(pid: str) -> Sandbox:
    path, given = _path_of(pid), f"{_OF_PROCESS}{pid}"
    found = _at(path) if path else _named(given)
    return replace(found, process=pid if _runs(pid) else "", name=given)


def _container(beginning: str) -> Sandbox | None:
    if _FORBIDDEN.search(beginning):
        return None
    running = {
        path.parent.name: path for path in sorted(CONTAINERS.glob(f"*/{beginning}*/init.pid"))
    }
    # The namespace of a container that has ended may still have its name from here.
    left = {
        path.name.removeprefix(_OF_CONTAINER) for path in NAMED.glob(f"{_OF_CONTAINER}{beginning}*")
    }
    found = sorted(running.keys() | left)
    if len(found) > 1:
        names = ", ".join(name[:12] for name in found)
        raise Failure(f"{beginning} matches more than one container: {names}")
    if not found:
        return None
    (container,) = found
    if container not in running:
        return ended(container)
    return _of_container(container, running[container].read_text().strip())


def _inspected(word: str) -> tuple[Sandbox | None, str]:
    """Finds a container in Docker, podman or nerdctl, even one that has ended. Also returns an
    engine that has not answered in time."""
    guess, silent = None, ""
    for engine in filter(shutil.which, ENGINES):
        fields = "{{.Id}} {{.State.Pid}} {{.Name}}"
        command = [engine, "container", "inspect", "--format", fields, word]
        try:
            done = subprocess.run(
                command, capture_output=True, text=True, timeout=_COMMAND_TIMEOUT_S, check=False
            )
        except subprocess.TimeoutExpired:
            silent = engine
            continue
        except OSError:
            continue
        match done.stdout.split():
            case [container, pid, *name] if done.returncode == 0:
                # Docker's names begin with a slash.
                if word in (container, "".join(name).removeprefix("/")):
                    return _of_container(container, pid), silent
                guess = guess or replace(_of_container(container, pid), is_guess=True)
    return guess, silent


def _of_container(container: str, pid: str) -> Sandbox:
    if not _runs(pid):
        return ended(container)
    return Sandbox(container, str(_path_of(pid) or ""), pid, f"{_OF_CONTAINER}{container}")


def _path_of(pid: str) -> Path | None:
    """The path below NAMED or DOCKER of a process's namespace. None if it has no name."""
    for path in (*sorted(NAMED.glob("*")), *sorted(DOCKER.glob("*"))):
        if _is_in(pid, path):
            return path
    return None


def _is_in(pid: str, path: Path) -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(path.stat(), _namespace(pid).stat())
    return False


def _runs(pid: str) -> bool:
    with contextlib.suppress(OSError):
        return bool(_namespace(pid).stat())
    return False


def _namespace(pid: str) -> Path:
    return PROC / pid / "ns" / "net"


def _name(sandbox: Sandbox) -> Sandbox:
    _ip_netns("attach", sandbox.name, sandbox.process)
    return replace(sandbox, netns=str(NAMED / sandbox.name))


def _ip_netns(*argv: str) -> None:
    command = ["ip", "netns", *argv]
    try:
        subprocess.run(
            command, check=True, capture_output=True, text=True, timeout=_COMMAND_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError) as error:
        said = getattr(error, "stderr", "") or str(error)
        raise Failure(f"`{' '.join(command)}` failed: {said.strip()}") from error


def _absolute(word: str) -> Path:
    path = Path(word).absolute()
    # Resolves /var/run to /run. The last part stays: in /proc it may be a broken link.
    return Path(os.path.realpath(path.parent)) / path.name


def _existing(path: Path) -> str:
    return str(path) if path.exists() and not path.is_dir() else ""


def _identity(kind: str, name: str) -> str:
    return f"{kind}-{_FORBIDDEN.sub('-', name)}"
