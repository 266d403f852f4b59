"""Finds the processes of the lab by pid and start time, and ends them reliably.

The kernel may reuse a pid for another program, so every record also has the start time.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from multiprocessing.connection import wait
from pathlib import Path

from weave_lab import syscalls
from weave_lab.command import SLOWNESS, usual_umask
from weave_lab.errors import LabError
from weave_runtime.filesystem.files import replace_file

_PROC = Path("/proc")
# SIGKILL takes effect at once unless the process is inside a long system call.
_END_TIMEOUT_S = 10.0 * SLOWNESS


@dataclass(frozen=True, slots=True)
class ProcessRecord:
    """One process of this machine. `start_ticks` are clock ticks since boot."""

    pid: int
    start_ticks: int

    @classmethod
    def of(cls, pid: int) -> ProcessRecord:
        """The record of a running process. Raises LabError if there is none."""
        ticks = _start_ticks(pid)
        if ticks is None:
            raise LabError(f"process {pid} ended right after its start")
        return cls(pid, ticks)

    @classmethod
    def load(cls, path: Path) -> ProcessRecord | None:
        """Reads a record. None if there is no file."""
        try:
            return cls(**json.loads(path.read_text()))
        except FileNotFoundError:
            return None

    def save(self, path: Path) -> None:
        """Writes the record. A reader sees the old or the new one."""
        replace_file(path, json.dumps(asdict(self)).encode())

    @property
    def is_alive(self) -> bool:
        """Whether it still runs. Zombies do not."""
        return _start_ticks(self.pid) == self.start_ticks

    @property
    def uptime_s(self) -> float:
        """Seconds since its start."""
        boot_s = time.clock_gettime(time.CLOCK_BOOTTIME)
        return boot_s - self.start_ticks / os.sysconf("SC_CLK_TCK")

    @property
    def memory_kib(self) -> int:
        """Proportional set size in KiB. 0 if the process is gone."""
        try:
            rollup = (_PROC / str(self.pid) / "smaps_rollup").read_text()
        except OSError:
            return 0
        return next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:"))

    def send(self, number: signal.Signals) -> None:
        """Sends a signal. Does nothing if the process is gone."""
        with contextlib.suppress(ProcessLookupError, _Gone), self._descriptor() as descriptor:
            syscalls.send_signal(descriptor, number)

    def kill(self) -> None:
        """Ends it by SIGKILL. Returns when it is gone. Idempotent."""
        self.send(signal.SIGKILL)
        self.wait_gone(_END_TIMEOUT_S)

    def wait_gone(self, timeout_s: float) -> None:
        """Returns when the process is gone. Raises LabError if it stays."""
        with contextlib.suppress(ProcessLookupError, _Gone), self._descriptor() as descriptor:
            if not wait([descriptor], timeout_s):
                raise LabError(f"process {self.pid} still runs after {timeout_s:g} s")

    def reap(self) -> None:
        """Collects the exit status if this very process started it by `spawn`. Idempotent."""
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.pid, os.WNOHANG)

    @contextlib.contextmanager
    def _descriptor(self) -> Iterator[int]:
        """A pidfd. It always refers to this process, even if the pid is reused."""
        descriptor = syscalls.open_process(self.pid)
        try:
            if not self.is_alive:
                raise _Gone
            yield descriptor
        finally:
            os.close(descriptor)


class _Gone(Exception):
    """The pid now belongs to another process or a zombie."""


@usual_umask()
def spawn(argv: list[str], environment: Mapping[str, str], *, stdout: int, stderr: int) -> int:
    """Starts a program in its own session, so that it survives this process. Returns its pid."""
    files: list[tuple[int | str, ...]] = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_DUP2, stdout, 1),
        (os.POSIX_SPAWN_DUP2, stderr, 2),
    ]
    try:
        return os.posix_spawnp(argv[0], argv, environment, file_actions=files, setsid=True)
    except NotImplementedError:
        # A Python for old systems, such as conda's.
        return os.posix_spawnp("setsid", ["setsid", *argv], environment, file_actions=files)


def living() -> Iterator[int]:
    """The pids of all processes except zombies. Some may have ended since."""
    for entry in _PROC.iterdir():
        if entry.name.isdigit() and _start_ticks(int(entry.name)) is not None:
            yield int(entry.name)


def namespace_id(pid: int | str, kind: str) -> int:
    """Inode of a process's namespace (`net`, `mnt`). 0 if the process is gone."""
    try:
        return (_PROC / str(pid) / "ns" / kind).stat().st_ino
    except OSError:
        return 0


def inside(namespaces: Collection[int]) -> list[ProcessRecord]:
    """All processes with a network or mount namespace among these. The caller
    must hold the namespaces."""
    return records(
        pid
        for pid in living()
        if namespace_id(pid, "net") in namespaces or namespace_id(pid, "mnt") in namespaces
    )


def records(pids: Iterable[int]) -> list[ProcessRecord]:
    """Those of the processes that still run."""
    found = []
    for pid in pids:
        with contextlib.suppress(LabError):
            found.append(ProcessRecord.of(pid))
    return found


def kill_all(records: Collection[ProcessRecord]) -> None:
    """Ends all of them by SIGKILL at the same time."""
    for record in records:
        record.send(signal.SIGKILL)
    for record in records:
        record.wait_gone(_END_TIMEOUT_S)


def _start_ticks(pid: int) -> int | None:
    """Field 22 of /proc/<pid>/stat. None for zombies and processes that are gone."""
    try:
        stat = (_PROC / str(pid) / "stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return None
    # The second field is the name in parentheses. It may contain any characters, even parentheses.
    fields = stat.rpartition(")")[2].split()
    return None if fields[0] in "ZX" else int(fields[19])
