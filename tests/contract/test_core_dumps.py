"""No process with keys dumps core, even if the host has set the hard limit to 0."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
import ctypes, resource
from {module} import forbid_core_dumps
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
forbid_core_dumps()
PR_GET_DUMPABLE = 3
print(ctypes.CDLL(None).prctl(PR_GET_DUMPABLE))
"""


@pytest.mark.parametrize("module", ["weave_runtime.lifecycle.core_dumps", "weave_sleeve.process"])
def test_process_is_not_dumpable_with_a_hard_limit_of_zero(module: str) -> None:
    """Linux ignores this limit if `core_pattern` names a program (core(5))."""
    command = [sys.executable, "-c", PROGRAM.format(module=module)]

    assert subprocess.check_output(command, text=True) == "0\n"
