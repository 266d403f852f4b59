"""Gives each build its own version, writes it into the package `weave_model`, and prints it.

    0.2.0                                        the commit with the tag v0.2.0
    0.2.0-dev.20260131120000.g1a2b3c4d           another commit: its time in UTC, and its hash
    0.2.0-dev.20260131120000.g1a2b3c4d.d5e6f7a8  with uncommitted changes: their hash

Each form is valid as a semantic version, an image tag and a label value.
scripts/build-version prints the same without Python.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import time
from pathlib import Path

from scripts.release.versions import ROOT, project_version

_STAMP = ROOT / "libs/model/src/weave_model/_build.py"


def build_version(root: Path = ROOT) -> str:
    """The version of the sources in `root`. Outside a clone, it is that of the file VERSION."""
    version = project_version(root)
    if not (root / ".git").exists() or not shutil.which("git"):
        return version
    changes = _uncommitted(root)
    if not changes and f"v{version}" in _git(root, "tag", "--points-at", "HEAD").decode().split():
        return version
    head = _git(root, "log", "-1", "--no-show-signature", "--format=%ct %H")
    seconds, commit = head.decode().split()
    moment = time.strftime("%Y%m%d%H%M%S", time.gmtime(int(seconds)))
    dirty = f".d{hashlib.sha256(changes).hexdigest()[:7]}" if changes else ""
    return f"{version.partition('-')[0]}-dev.{moment}.g{commit[:8]}{dirty}"


def python_version(version: str) -> str:
    """The form of PEP 440: 0.2.0.dev20260131120000+g1a2b3c4d."""
    return version.replace("-dev.", ".dev").replace(".g", "+g")


def stamp(version: str) -> str:
    """The text of the module `weave_model._build`."""
    return f'"""Written by scripts/release/build_version.py."""\n\nVERSION = "{version}"\n'


def _uncommitted(root: Path) -> bytes:
    """The differences from the commit, new files included."""
    names = _git(root, "ls-files", "-z", "--others", "--exclude-standard")
    paths = (root / os.fsdecode(name) for name in names.split(b"\0"))
    contents = (path.read_bytes() for path in paths if path.is_file())
    hashes = [f"{hashlib.sha256(content).hexdigest()}\n".encode() for content in contents]
    return b"".join([_git(root, "diff", "--binary", "--no-ext-diff", "HEAD"), names, *hashes])


def _git(root: Path, *arguments: str) -> bytes:
    # Root often builds in the clone of a user, and then runs that clone's code anyway.
    command = ["git", "--no-optional-locks", f"--git-dir={root / '.git'}", *arguments]
    return subprocess.run(command, cwd=root, stdout=subprocess.PIPE, check=True).stdout


def main() -> None:
    """The command line."""
    version = build_version()
    text = stamp(version)
    if not _STAMP.exists() or _STAMP.read_text() != text:
        _STAMP.unlink(missing_ok=True)
        _STAMP.write_text(text)
        # The services of a lab run as other users.
        _STAMP.chmod(0o644)
    print(version)


if __name__ == "__main__":
    main()
