"""The reference plugins have run today's CNI kit. As a program, this prints the kit's digest."""

from __future__ import annotations

import hashlib
import sys
from pathlib import Path

KIT = Path(__file__).with_name("cni")


def digest() -> str:
    """Hashes the files of the kit, except for the tests that only weave-net takes."""
    files = sorted(each for each in KIT.glob("*.py") if not each.name.startswith("test_weave"))
    return hashlib.sha256("".join(each.read_text() for each in files).encode()).hexdigest()


def test_reference_plugins_have_run_this_kit() -> None:
    recorded = (KIT / "checked.sha256").read_text().strip()

    assert recorded == digest(), "the CNI kit has changed: run `make test-cni-kit` as root"


if __name__ == "__main__":
    sys.stdout.write(f"{digest()}\n")
