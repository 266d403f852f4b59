"""Hatchling's hooks: the version and the files of the distribution `weave-net`.

A part that cannot be made is left out, so that the client installs everywhere. The variable
WHEEL_PARTS changes this: `all` fails instead, and `python` compiles nothing.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

# Hatchling loads this file by its path, before anything of ours is installed.
sys.path.insert(0, str(Path(__file__).parents[2]))
sys.path.insert(0, str(Path(__file__).parents[2] / "libs/runtime/src"))

from scripts.release import front_end
from scripts.release.build_version import build_version, python_version, stamp
from scripts.release.versions import ROOT
from weave_runtime import compiled

_TREES = sorted(
    tree for each in ("cli", "proto", "libs/*", "services/*") for tree in ROOT.glob(f"{each}/src")
)
_STATIC = "weave_cli/web/static"


def sources() -> dict[str, Path]:
    """The files that need no build, by their names in the wheel. Fakes are left out."""
    files = {
        path.relative_to(tree).as_posix(): path
        for tree in _TREES
        for package in tree.glob("*/__init__.py")
        for path in package.parent.rglob("*")
        if path.is_file() and {"testing", "__pycache__"}.isdisjoint(path.relative_to(tree).parts)
    }
    # An unrelated distribution has these two files. Without it, `weave` is a namespace package.
    del files["weave/__init__.py"], files["weave/py.typed"]
    return files


class Version(MetadataHookInterface):
    """Gives each commit its own version, so that pip replaces the install of another one."""

    def update(self, metadata: dict[str, Any]) -> None:
        metadata["version"] = python_version(build_version())


class Files(BuildHookInterface):  # type: ignore[type-arg]
    """Collects the files. It writes nothing into the checkout."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._work = tempfile.TemporaryDirectory()
        work = Path(self._work.name)
        if version == "editable":
            (work / "paths").write_text("".join(f"{tree}\n" for tree in _TREES))
            build_data["force_include_editable"] = {str(work / "paths"): "weave_net.pth"}
            return
        files = sources()
        made = {"weave_model/_build.py": stamp(build_version()).encode()}
        for package in ROOT.glob("proto/src/weave/*/__init__.py"):
            made[f"weave/{package.parent.name}/py.typed"] = b""
        if not all(f"{_STATIC}/{name}" in files for name in front_end.FILES):
            with self._optional("the libraries of the web UI"):
                made |= {f"{_STATIC}/{name}": data for name, data in front_end.fetch().items()}
        for name, data in made.items():
            files[name] = work / name.replace("/", "-")
            files[name].write_bytes(data)
        if sys.platform == "linux" and os.environ.get("WHEEL_PARTS") != "python":
            for name in compiled.SOURCES:
                with self._optional(name):
                    files[f"weave_runtime/{compiled.FOLDER}/{name}"] = _compile(name, work / name)
        build_data["force_include"] = {str(files[name]): name for name in sorted(files)}

    def finalize(self, *_: Any, **__: Any) -> None:
        self._work.cleanup()

    @contextmanager
    def _optional(self, part: str) -> Iterator[None]:
        try:
            yield
        except (OSError, subprocess.SubprocessError) as error:
            if os.environ.get("WHEEL_PARTS") == "all":
                raise
            self.app.display_warning(f"{part} is left out: {error}")


def _compile(name: str, folder: Path) -> Path:
    shutil.copytree(ROOT / compiled.SOURCES[name], folder, ignore=shutil.ignore_patterns("build"))
    # -w: a warning of a newer compiler must not cost a user the part.
    compilers = [
        f"CC={os.environ.get('CC', 'cc')} -w",
        f"CLANG={os.environ.get('CLANG', 'clang')} -w -fdebug-compilation-dir=.",
    ]
    subprocess.run(["make", "--silent", "-C", folder, *compilers], check=True)
    return folder / "build" / name
