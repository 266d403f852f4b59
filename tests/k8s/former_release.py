"""The image and the chart of a former release, built once by that release's own scripts.

It is the commit in UPGRADE_FROM, or the last release.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from scripts.former_releases import LAST_RELEASE, resolve, unpack
from tests.k8s.cluster import ROOT

COMMIT = os.environ.get("UPGRADE_FROM") or LAST_RELEASE


@dataclass(frozen=True)
class FormerRelease:
    chart: Path
    archive: Path


def built():
    tree = ROOT / "build" / "former-images" / resolve(COMMIT)
    if not (tree / ".built").exists():
        shutil.rmtree(tree, ignore_errors=True)
        tree.mkdir(parents=True)
        unpack(COMMIT, tree)
        # Only for pip and setuptools. The image gets the libraries that the release has locked.
        (tree / ".venv").symlink_to(sys.prefix)
        subprocess.run([tree / "scripts" / "build-images"], check=True)
        (tree / ".built").touch()
    return FormerRelease(tree / "charts/weave-net", tree / "build/images/weave-net.tar")
