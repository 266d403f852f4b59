"""The process does without large modules, because of its memory and the time of its start."""

from __future__ import annotations

import os
import subprocess
import sys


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
