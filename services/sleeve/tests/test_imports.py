"""The process does without large modules, because of its memory and the time of its start."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from weave_model.prefix import Prefix
from weave_sleeve.router_link import parse_block


def run(*lines: str) -> str:
    # Without `site`, no tool of this environment imports anything.
    return subprocess.check_output(
        [sys.executable, "-S", "-c", "\n".join(lines)],
        env={"PYTHONPATH": os.pathsep.join(sys.path)},
        text=True,
    )


def test_process_imports_no_large_module() -> None:
    large = {"argparse", "asyncio", "logging", "pathlib", "typing"}

    imported = run("import sys, weave_sleeve.process", "print(*sys.modules)").split()

    assert "weave_sleeve.tunnel" in imported
    assert not large.intersection(imported)


@pytest.mark.parametrize("text", ["10.32.0.0/12", "10.0.0.1", "0.0.0.0/0", "fd00::/64", "fe80::1"])
def test_blocks_are_read_as_with_ipaddress(text: str) -> None:
    assert parse_block(str(Prefix.parse(text))) == Prefix.parse(text)


@pytest.mark.parametrize("text", ["", "10.32/12", "10.0.0.1/8", "10.0.0.0/33", "::/-1", "::/"])
def test_wrong_blocks_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        parse_block(text)
