"""The services before they run: their output and their memory."""

from __future__ import annotations

import subprocess
import sys

import pytest

from weave_runtime.late_imports import RARE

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
def test_service_loads_no_messages_in_pure_python(service: str) -> None:
    """They need 1 MB in each service, and protobuf has compiled ones."""
    code = f"""if True:
        import sys
        import weave_{service}.wiring
        from google.protobuf.struct_pb2 import Value
        assert Value.FromString(Value(number_value=7).SerializeToString()).number_value == 7
        print("google.protobuf.text_format" in sys.modules)
    """

    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    )

    assert result.stdout == "False\n"


@pytest.mark.slow
@pytest.mark.parametrize("service", [each for each in SERVICES if each != "remote"])
def test_service_loads_no_rare_module_at_its_start(service: str) -> None:
    command = [sys.executable, "-X", "importtime", "-m", f"weave_{service}", "--help"]

    result = subprocess.run(command, capture_output=True, text=True, check=True)

    loaded = {line.rpartition("|")[2].strip() for line in result.stderr.splitlines()}
    assert f"weave_{service}.wiring" in loaded
    assert not loaded & {*RARE, "typing_extensions", "cryptography"}
