"""The sources of former releases, for the checks that compare or upgrade from them."""

from __future__ import annotations

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LAST_RELEASE = "c6929a22"


class ReleaseError(Exception):
    """A commit cannot be found or built."""


def resolve(name: str, repository: Path = ROOT) -> str:
    """The full hash of a commit. Raises ReleaseError."""
    command = ["git", "rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}"]
    done = subprocess.run(command, cwd=repository, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise ReleaseError(
            f"this clone has no commit {name}; a shallow one needs `git fetch --unshallow`"
        )
    return done.stdout.strip()


def unpack(name: str, folder: Path) -> None:
    """Writes the files of a commit into an existing folder. Raises ReleaseError."""
    packed = subprocess.check_output(["git", "archive", resolve(name)], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
