"""The file VERSION holds the project's version. Some tools need it in files of their own.

python -m scripts.release.versions            writes the version to all these files
python -m scripts.release.versions --check    writes nothing; fails and names the files that differ
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The name of the image in its archive.
LOCAL_IMAGE = "docker.io/library/weave-net"
# What stands before the version in a line, and what stands behind it.
_PLACES = {
    "Dockerfile": r"^(ARG VERSION=).+()$",
    "lab/pyproject.toml": r'^(version = ").+(")$',
    "libs/model/src/weave_model/version.py": r'^( +VERSION = ").+(")$',
    "charts/weave-net/Chart.yaml": r"^((?:version|appVersion): ).+()$",
    "charts/weave-net*.yaml": (
        rf'^( *(?:image: "{LOCAL_IMAGE}:|app.kubernetes.io/version: ")).+(")$'
    ),
}


def project_version(root: Path = ROOT) -> str:
    return (root / "VERSION").read_text().strip()


def stale_files(root: Path = ROOT) -> Iterator[tuple[Path, str]]:
    """Yield each file that holds another version, with the text that it should have."""
    version = project_version(root)
    for pattern, line in _PLACES.items():
        for path in sorted(root.glob(pattern)):
            text = path.read_text()
            wanted, found = re.subn(line, rf"\g<1>{version}\g<2>", text, flags=re.MULTILINE)
            if not found:
                raise ValueError(f"{path} has no line with a version")
            if wanted != text:
                yield path, wanted


def main() -> int:
    parser = argparse.ArgumentParser(description="Write the version of the file VERSION")
    parser.add_argument("--check", action="store_true", help="only name the files that differ")
    check = parser.parse_args().check
    stale = list(stale_files())
    for path, wanted in stale:
        print(f"{path.relative_to(ROOT)} {'has another version' if check else 'is written'}")
        if not check:
            path.write_text(wanted)
    return 1 if stale and check else 0


if __name__ == "__main__":
    sys.exit(main())
