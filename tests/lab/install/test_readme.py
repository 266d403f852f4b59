"""The README's commands, run as written, from a checkout in a home that is closed to other users.

Debian's /root has mode 0700, and a new user clones to it. The checkout gets a copy of this
environment, so nothing is installed again.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

pytestmark = pytest.mark.lab

ROOT = Path(__file__).parents[3]
# A lab starts in 3 s, or slower on a busy machine.
TIMEOUT_S = 110


@pytest.fixture(scope="module")
def checkout() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="weave-home-") as home:
        top = Path(home) / "weave-net"
        top.mkdir()
        listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        files = subprocess.run(listed, cwd=ROOT, capture_output=True, check=True).stdout
        for name in files.decode().split("\0"):
            if name and (source := ROOT / name).is_file():
                (top / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(source, top / name)
        environment = Path(sys.prefix)
        shutil.copytree(environment, top / ".venv", symlinks=True)
        move(top / ".venv", str(ROOT), str(top))
        yield top


def move(environment: Path, old: str, new: str) -> None:
    """Adapts the commands and the editable packages of a copied environment to its new place."""
    packages = (environment / "lib").glob("python3*/site-packages/*.pth")
    for path in [environment / "pyvenv.cfg", *(environment / "bin").iterdir(), *packages]:
        content = path.read_bytes() if path.is_file() and not path.is_symlink() else b""
        if old.encode() in content:
            path.write_bytes(content.replace(old.encode(), new.encode()))


def run(checkout: Path, script: str) -> str:
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=checkout,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


def test_commands_of_the_readme_work(checkout: Path) -> None:
    blocks = re.findall(r"```sh\n(.*?)```", (checkout / "README.md").read_text(), re.DOTALL)
    (lab,) = [block for block in blocks if "weave-lab up" in block]

    said = run(checkout, f"trap 'weave-lab down || true' EXIT\n{lab}")

    assert "3 received" in said


def test_tests_and_benchmarks_find_their_files_in_a_node(checkout: Path) -> None:
    lab_test = "tests/contract/cni/test_versions.py -k weave-net"

    tested = run(checkout, f"make test WORKERS=1 ARGS='--tier system {lab_test}'")
    measured = run(checkout, ".venv/bin/python -m bench --attach --samples=2")

    assert " passed" in tested
    assert "STATUS p50" in measured
