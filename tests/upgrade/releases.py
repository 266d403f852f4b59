"""The two ends of an upgrade: the working tree, and a former commit built below build/upgrade."""

import fcntl
import os
import shutil
import subprocess
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

from scripts.former_releases import LAST_RELEASE, ROOT, ReleaseError, resolve, unpack


@dataclass(frozen=True)
class Release:
    name: str
    tree: Path
    python: str

    @property
    def executable(self):
        return self.tree / "services/cni-shim/exec/build/weave-net"

    @property
    def packet_loops(self):
        return self.tree / "services/sleeve/packets/build/sleeve.so"

    @property
    def variables(self):
        """They lead the services to the compiled parts of this release."""
        return {
            "WEAVE_EXECUTABLE": str(self.executable),
            "WEAVE_PROGRAMS": str(self.tree / "services/router/bpf/build/flow_cache.o"),
        }


WORKING_TREE = Release("the working tree", ROOT, sys.executable)


def chosen():
    """The commit that the run upgrades from. Raises ReleaseError."""
    return resolve(os.environ.get("UPGRADE_FROM") or LAST_RELEASE)


def built(commit):
    """Builds a commit, unless an earlier run has finished that."""
    tree = ROOT / "build/upgrade" / commit
    release = Release(commit[:8], tree, str(tree / ".venv/bin/python"))
    _run("mkdir", "-p", tree.parent)
    with tree.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (tree / ".built").exists():
            shutil.rmtree(tree, ignore_errors=True)
            _build(commit, tree)
            (tree / ".built").touch()
    return release


def _build(commit, tree):
    _run("mkdir", tree)
    unpack(commit, tree)
    for makefile in tree.glob("services/*/*/Makefile"):
        # The compiler knows new warnings, which must not fail the build of a release.
        _run("make", "-C", makefile.parent, "CC=cc -w", "WERROR=")
    make_interpreter(tree, tree / ".venv")


def make_interpreter(tree, folder):
    """A Python for the packages of a tree, without the hooks of the development tools."""
    sources = [*tree.glob("*/src"), *tree.glob("*/*/src")]
    _run(sys.executable, "-I", "-m", "compileall", "-q", *sources)
    _run(sys.executable, "-m", "venv", "--without-pip", folder)
    # The libraries are today's. Python does not read the .pth files of a directory that is named
    # here, so this interpreter cannot import the working tree.
    (packages,) = folder.glob("lib/*/site-packages")
    paths = [*sources, sysconfig.get_path("purelib")]
    (packages / "release.pth").write_text("".join(f"{path}\n" for path in paths))
    (packages / "release.pth").chmod(0o644)
    return str(folder / "bin/python")


def _run(*command):
    # The users of the services must be able to read the files.
    done = subprocess.run(command, capture_output=True, text=True, check=False, umask=0o022)
    if done.returncode != 0:
        raise ReleaseError(f"{' '.join(map(str, command))} failed: {done.stderr or done.stdout}")
    return done.stdout.strip()
