"""The short byte code that the services run in the image and in a lab."""

from __future__ import annotations

import runpy
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "images/compile-python"
SOURCE = '''"""Of the module."""
import functools

class Empty:
    """Of a class."""

def checked(value: int) -> None:
    """Of a function."""
    assert value

@functools.singledispatch
def kind(value): return "other"

@kind.register
def _(value: int): return "number"
'''


@pytest.mark.parametrize("is_unchecked", [False, True])
def test_byte_code_lacks_docstrings_and_keeps_assertions(
    tmp_path: Path, is_unchecked: bool
) -> None:
    source = tmp_path / "sample.py"
    source.write_text(SOURCE)
    target = tmp_path / f"__pycache__/sample.{sys.implementation.cache_tag}.pyc"
    runpy.run_path(str(SCRIPT))["write"](source, target, is_unchecked=is_unchecked)
    code = """import sample as s
print(s.__doc__, s.Empty.__doc__, s.checked.__doc__, s.checked.__annotations__, s.kind(1))
s.checked(0)"""

    result = subprocess.run(
        [sys.executable, "-E", "-c", code],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    assert result.stdout == "None None None {} number\n"
    assert "line 9, in checked" in result.stderr
    assert result.stderr.endswith("AssertionError\n")
