"""Compares the interfaces of the working tree with those in the sources of a former release."""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

from scripts.compatibility import chart, names, protos, python

ROOT = Path(__file__).resolve().parents[2]
LAST_RELEASE = "7e9261b2"
_ACCEPTED = Path(__file__).with_name("accepted.toml")


def unpack(commit: str, folder: Path) -> str:
    """Writes the files of a commit, and returns its full name. Exits if the clone lacks it."""
    git = ["git", "-C", str(ROOT)]
    command = [*git, "rev-parse", "--verify", "--quiet", f"{commit}^{{commit}}"]
    found = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
    if not found:
        sys.exit(f"this clone has no commit {commit}; a shallow one needs `git fetch --unshallow`")
    packed = subprocess.check_output([*git, "archive", found])
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
    return found


def main(argv: list[str] | None = None, tree: Path = ROOT) -> int:
    """Names each break. Returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m scripts.compatibility", description=__doc__)
    parser.add_argument("commit", nargs="?", default=LAST_RELEASE, help="default: %(default)s")
    release = parser.parse_args(argv).commit
    with tempfile.TemporaryDirectory() as folder:
        old = Path(folder)
        commit = unpack(release, old)
        found = [line for kind in (protos, names, chart, python) for line in kind.breaks(old, tree)]
    accepted = tomllib.loads(_ACCEPTED.read_text()).get(commit[:7], [])
    breaks = [line for line in found if not any(fnmatchcase(line, each) for each in accepted)]
    for line in breaks:
        print(f"breaks users of {release}: {line}", file=sys.stderr)
    if not breaks:
        but = f", except for {len(found)} changes in {_ACCEPTED.relative_to(ROOT)}" if found else ""
        print(f"interfaces: compatible with {release}{but}")
    return int(bool(breaks))


if __name__ == "__main__":
    sys.exit(main())
