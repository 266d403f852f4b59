"""Compares the interfaces of the working tree with those in the sources of a former release."""

from __future__ import annotations

import argparse
import sys
import tempfile
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

from scripts.compatibility import chart, names, protos, python
from scripts.former_releases import LAST_RELEASE, ROOT, ReleaseError, resolve, unpack

_ACCEPTED = Path(__file__).with_name("accepted.toml")


def main(argv: list[str] | None = None, tree: Path = ROOT) -> int:
    """Names each break. Returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m scripts.compatibility", description=__doc__)
    parser.add_argument("commit", nargs="?", default=LAST_RELEASE, help="default: %(default)s")
    release = parser.parse_args(argv).commit
    try:
        commit = resolve(release)
    except ReleaseError as error:
        sys.exit(str(error))
    with tempfile.TemporaryDirectory() as folder:
        old = Path(folder)
        unpack(commit, old)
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
