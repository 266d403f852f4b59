"""Programs that are built from Go modules once, and kept.

A folder with go.mod and go.sum pins their sources. Builds are kept by the content of that folder.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

# The compiler takes 1 to 2 GB per package of the API server; two at a time suit small machines.
_PARALLEL = "2"
# Debuggers have no use for these programs: without their tables the compiler writes a third less.
_COMPILER_FLAGS = "all=-dwarf=false"
_DOWNLOAD_S = 300


class Unavailable(Exception):
    """A program can be neither found nor built here; the text says what to do."""


@dataclass(frozen=True)
class GoPrograms:
    """The programs of one Go module.

    `packages` has the package of each program. A program whose name ends in `.test` is the test
    binary of its package. `link_flags` are those of `go build -ldflags`.
    """

    module: Path
    kind: str
    packages: Mapping[str, str]
    link_flags: Callable[[], str] = lambda: "-s -w"

    def find_all(self, names: Sequence[str]) -> list[Path]:
        """Builds what is missing. Raises Unavailable, CalledProcessError."""
        if self.missing(names):
            folder = self.cache_dir()
            folder.mkdir(parents=True, exist_ok=True)
            with (folder / ".lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                if missing := self.missing(names):
                    self._build(missing, folder)
        return [self._place(name) for name in names]

    def missing(self, names: Iterable[str]) -> list[str]:
        """Those that have to be built."""
        return [name for name in names if not self._place(name).is_file()]

    def why_not(self) -> str:
        """What stands against the use of the programs here; empty: nothing."""
        if not self.missing(self.packages):
            return ""
        if shutil.which("go") is None:
            return (
                "there is no Go, and no KUBE_BIN_DIR with the programs of Kubernetes 1.30 or later"
            )
        try:
            fetched = self._go("mod", "download")
        except subprocess.TimeoutExpired:
            return f"modules cannot be fetched within {_DOWNLOAD_S} s"
        return f"modules cannot be fetched: {fetched.stderr.strip()}" if fetched.returncode else ""

    def source(self, module: str) -> Path:
        """The folder with the files of a module that go.mod names. Raises Unavailable."""
        done = self._go("mod", "download", "-json", module)
        if done.returncode:
            raise Unavailable(f"{module} cannot be fetched: {done.stderr.strip()}")
        return Path(json.loads(done.stdout)["Dir"])

    def cache_dir(self) -> Path:
        """Where builds of this very folder are kept."""
        files = sorted(path for path in self.module.rglob("*") if path.is_file())
        content = b"".join(path.read_bytes() for path in files)
        root = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        return root / "weave-net" / self.kind / hashlib.sha256(content).hexdigest()[:16]

    def _place(self, name: str) -> Path:
        given = os.environ.get("KUBE_BIN_DIR")
        if given and (program := Path(given) / name).is_file():
            return program
        return self.cache_dir() / name

    def _build(self, names: Sequence[str], folder: Path) -> None:
        if shutil.which("go") is None:
            raise Unavailable(
                f"{', '.join(names)}: neither in KUBE_BIN_DIR nor can it be built: install Go, "
                "or set KUBE_BIN_DIR to a folder with the programs of Kubernetes 1.30 or later"
            )
        print(f"building {', '.join(names)} (once; several minutes)", file=sys.stderr)
        fresh = folder / "new"
        fresh.mkdir(exist_ok=True)
        tests = [name for name in names if name.endswith(".test")]
        # One call for all programs: they share most packages, and linking takes one CPU.
        if programs := [self.packages[name] for name in names if name not in tests]:
            self._compile(["build"], f"{fresh}/", programs)
        for name in tests:
            self._compile(["test", "-c", "-vet=off"], f"{fresh / name}", [self.packages[name]])
        for name in names:
            (fresh / name).rename(folder / name)
        fresh.rmdir()

    def _compile(self, verb: Sequence[str], output: str, packages: Sequence[str]) -> None:
        subprocess.run(
            [
                *("nice", "-n", "10", "go", *verb, "-p", _PARALLEL, "-trimpath", "-mod=readonly"),
                *(f"-gcflags={_COMPILER_FLAGS}", "-ldflags", self.link_flags(), "-o", output),
                *packages,
            ],
            cwd=self.module,
            env=_environment(),
            check=True,
        )

    def _go(self, *argv: str) -> subprocess.CompletedProcess[str]:
        environment = _environment()
        return subprocess.run(
            ["go", *argv],
            cwd=self.module,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=_DOWNLOAD_S,
        )


def _environment() -> dict[str, str]:
    flags = {"CGO_ENABLED": "0", "GOFLAGS": "-buildvcs=false", "GOTOOLCHAIN": "auto"}
    return {**os.environ, **flags}
