"""The services before they run: their output and their modules."""

from __future__ import annotations

import subprocess
import sys

import pytest

SERVICES = ["gossip", "ipam", "router", "npc", "cni_shim", "remote"]


@pytest.mark.slow
@pytest.mark.parametrize("service", SERVICES)
def test_error_names_the_command_that_starts_the_service(service: str) -> None:
    command = ["-m", f"weave_{service}"]

    result = subprocess.run(
        [sys.executable, *command, "--unknown"], capture_output=True, text=True, check=False
    )

    assert result.returncode == 2
    assert result.stderr == f"python {' '.join(command)}: unknown flag --unknown\n"


@pytest.mark.slow
@pytest.mark.parametrize("service", SERVICES)
def test_libraries_find_real_modules_in_a_service(service: str) -> None:
    """`find_spec` raises ValueError for a stand-in in `sys.modules`."""
    code = f"""if True:
        import contextlib, importlib.util, runpy
        with contextlib.suppress(SystemExit):
            runpy.run_module("weave_{service}", run_name="__main__")
        assert all(map(importlib.util.find_spec, ["typing_extensions", "shutil", "uuid"]))
    """

    result = subprocess.run(
        [sys.executable, "-c", code, "--help"], capture_output=True, text=True, check=False
    )

    assert result.returncode == 0, result.stderr
