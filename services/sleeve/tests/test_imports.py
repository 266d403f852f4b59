"""The process does without large modules, because of its memory and the time of its start."""

from __future__ import annotations

import os
import subprocess
import sys

LATE = "from weave_sleeve.__main__ import import_on_first_use; import_on_first_use('inspect')"


def run(*lines: str) -> str:
    # Without `site`, no tool of this environment imports anything.
    return subprocess.check_output(
        [sys.executable, "-S", "-c", "\n".join(lines)],
        env={"PYTHONPATH": os.pathsep.join(sys.path)},
        text=True,
    )


def test_process_imports_no_large_module() -> None:
    large = {"argparse", "asyncio", "logging", "pathlib", "typing"}
    if sys.version_info < (3, 12):
        # `inspect` imports these.
        large |= {"ast", "dis"}

    imported = run(LATE, "import sys, weave_sleeve.process", "print(*sys.modules)").split()

    assert "weave_sleeve.tunnel" in imported
    assert not large.intersection(imported)


def test_late_module_works_when_it_is_used() -> None:
    printed = run(LATE, "import inspect", "print(inspect.isclass(int), inspect.ismodule(int))")

    assert printed == "True False\n"
