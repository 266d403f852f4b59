"""The image and the chart of a former release, built once by that release's own scripts.

It is the commit in UPGRADE_FROM, or the last release.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from scripts.former_releases import LAST_RELEASE, ROOT, resolve

COMMIT = os.environ.get("UPGRADE_FROM") or LAST_RELEASE


@dataclass(frozen=True)
class FormerRelease:
    chart: Path
    archive: Path


def built():
    commit = resolve(COMMIT)
    tree = ROOT / "build" / "former-images" / commit
    if not (tree / ".built").exists():
        shutil.rmtree(tree, ignore_errors=True)
        # A clone, because a build takes its version from git.
        subprocess.run(["git", "clone", "-q", "--shared", "--no-checkout", ROOT, tree], check=True)
        subprocess.run(["git", "-C", tree, "checkout", "-q", "--detach", commit], check=True)
        # Only for pip and setuptools. The image gets the libraries that the release has locked.
        (tree / ".venv").symlink_to(sys.prefix)
        (tree / ".git/info").mkdir(exist_ok=True)
        (tree / ".git/info/exclude").write_text(".venv\n.built\n")
        # The tag of the file VERSION would replace the image of the working tree on the nodes.
        one_tag = os.environ | {"ONE_TAG": "1"}
        subprocess.run([tree / "scripts" / "build-images"], env=one_tag, check=True)
        (tree / ".built").touch()
    (chart,) = tree.glob("build/images/*.tgz")
    return FormerRelease(chart, tree / "build/images/weave-net.tar")
