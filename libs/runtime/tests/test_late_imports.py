"""A deferred module is loaded by its first use, and not by its import."""

from __future__ import annotations

import importlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from weave_runtime.late_imports import defer

NAME = "weave_rare"


@pytest.fixture(autouse=True)
def _module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / f"{NAME}.py").write_text("ANSWER = 42\nKNOWN = 'real'\n")
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop(NAME, None)


def test_import_loads_nothing_when_it_names_a_known_value() -> None:
    defer(NAME, KNOWN="given")

    module = __import__(NAME, fromlist=["KNOWN"])

    assert module.KNOWN == "given"
    assert "ANSWER" not in vars(sys.modules[NAME])


def test_other_name_loads_the_module() -> None:
    defer(NAME)
    early = importlib.import_module(NAME)

    assert (early.ANSWER, early.KNOWN) == (42, "real")
    assert "ANSWER" in vars(sys.modules[NAME])
    assert not hasattr(early, "MISSING")


def test_loaded_module_stays() -> None:
    real = importlib.import_module(NAME)

    defer(NAME)

    assert sys.modules[NAME] is real


def test_service_without_free_file_descriptors_can_format_a_traceback() -> None:
    code = """if True:
        from weave_runtime.late_imports import defer_rare_modules

        defer_rare_modules()
        import resource, traceback

        resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
        try:
            open("/dev/null")
        except OSError:
            print(traceback.format_exc())
    """

    assert "Too many open files" in subprocess.check_output([sys.executable, "-c", code], text=True)
