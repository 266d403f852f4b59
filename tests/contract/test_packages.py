"""The files and the dependencies of the distribution."""

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions, version
from pathlib import Path

import pytest

from scripts.release import front_end, wheel

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
LOWEST = dict(each.partition(";")[0].split(">=") for each in PROJECT["dependencies"])


def imported_modules(source: Path) -> Iterator[str]:
    """The modules that a file imports, including imports inside functions."""
    for node in ast.walk(ast.parse(source.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def test_shipped_modules_import_only_dependencies_and_no_fakes() -> None:
    files = wheel.sources()
    ours = {name.partition("/")[0] for name in files}
    declared = {
        module
        for module, names in packages_distributions().items()
        if LOWEST.keys() & {name.replace("_", "-").lower() for name in names}
    }

    imported = {
        m for path in files.values() if path.suffix == ".py" for m in imported_modules(path)
    }

    assert not {m.partition(".")[0] for m in imported} - sys.stdlib_module_names - ours - declared
    assert not [name for name in (*imported, *files) if re.search(r"[./]testing\b", name)]


def test_dependencies_are_locked_and_none_has_a_name_of_ours() -> None:
    lock = (ROOT / "requirements" / "runtime.txt").read_text()

    assert LOWEST.keys() <= set(re.findall(r"^([a-z0-9-]+)==", lock, flags=re.MULTILINE))
    assert not [name for name in LOWEST if name.startswith("weave")]


def test_lower_bounds_are_those_of_the_generated_code() -> None:
    folder = ROOT / "proto/src/weave/ipam/v1"

    assert f"Python Version: {LOWEST['protobuf']}\n" in (folder / "ipam_pb2.py").read_text()
    assert f"VERSION = '{LOWEST['grpcio']}'" in (folder / "ipam_pb2_grpc.py").read_text()


def test_wheel_has_no_file_directly_in_the_shared_folder_weave() -> None:
    names = [name for name in wheel.sources() if name.startswith("weave/")]

    assert min(name.count("/") for name in names) == 2


def test_fakes_for_other_packages_are_in_the_folder_testing() -> None:
    """Otherwise the tests of one package would need the tests of another."""
    folders = ("bench", "charts", "cli", "lab", "libs", "services", "tests")
    sources = [source for folder in folders for source in (ROOT / folder).glob("**/*.py")]
    importers = []
    for source in sources:
        package = ".".join(source.relative_to(ROOT).parts).partition(".tests.")[0]
        for module in imported_modules(source) if b".tests" in source.read_bytes() else ():
            owner, _, name = module.partition(".tests.")
            if ".Fake" in name and owner != package:
                importers.append(f"{source.relative_to(ROOT)}: {module}")

    assert not importers


def test_library_of_the_web_ui_must_have_the_pinned_hash(monkeypatch) -> None:
    monkeypatch.setattr(front_end, "download", lambda _: b"another archive")

    with pytest.raises(ValueError, match="does not have the hash"):
        front_end.fetch()


def test_locked_grpc_runs_without_its_event_engine() -> None:
    source = (ROOT / "libs/runtime/src/weave_runtime/__init__.py").read_text()

    assert f"grpcio-{version('grpcio')}.dist-info" in source, "check its experiments, and measure"
