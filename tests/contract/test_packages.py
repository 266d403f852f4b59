"""The versions and dependencies that packages declare."""

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Any

import pytest
from setuptools import find_packages

from scripts.release.versions import project_version

ROOT = Path(__file__).resolve().parents[2]
# Not deeper: build/ has the sources of former releases.
PYPROJECTS = [
    path
    for path in sorted([*ROOT.glob("*/pyproject.toml"), *ROOT.glob("*/*/pyproject.toml")])
    if (path.parent / "src").is_dir()
]
PACKAGES = [str(path.parent.relative_to(ROOT)) for path in PYPROJECTS]


def project(package: str) -> dict[str, Any]:
    with (ROOT / package / "pyproject.toml").open("rb") as file:
        table: dict[str, Any] = tomllib.load(file)["project"]
    return table


def shipped_sources(package: str) -> list[Path]:
    """The files of a wheel. It leaves out those for tests."""
    sources = (ROOT / package / "src").glob("**/*.py")
    return [source for source in sources if "testing" not in source.parts]


def imported_modules(source: Path) -> Iterator[str]:
    """The modules that a file imports, including imports inside functions."""
    for node in ast.walk(ast.parse(source.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def test_packages_have_the_version_of_the_project() -> None:
    assert {project(package)["version"] for package in PACKAGES} == {project_version()}


@pytest.mark.parametrize("package", PACKAGES)
def test_package_declares_its_imports(package: str) -> None:
    declared = {project(package)["name"], *project(package)["dependencies"]}
    providers = {
        module: {name.replace("_", "-").lower() for name in names}
        for module, names in packages_distributions().items()
    }

    sources = shipped_sources(package)
    imported = {name.partition(".")[0] for source in sources for name in imported_modules(source)}
    foreign = imported - sys.stdlib_module_names
    undeclared = {module for module in foreign if declared.isdisjoint(providers.get(module, set()))}

    assert not undeclared


@pytest.mark.parametrize("package", PACKAGES)
def test_declared_dependencies_are_locked(package: str) -> None:
    lock = (ROOT / "requirements" / "runtime.txt").read_text()
    locked = set(re.findall(r"^([a-z0-9-]+)==", lock, flags=re.MULTILINE))
    ours = {project(other)["name"] for other in PACKAGES}

    assert set(project(package)["dependencies"]) <= locked | ours


@pytest.mark.parametrize("package", PACKAGES)
def test_wheels_have_no_fakes(package: str) -> None:
    with (ROOT / package / "pyproject.toml").open("rb") as file:
        found = tomllib.load(file)["tool"]["setuptools"]["packages"]["find"]
    (where,) = found["where"]

    shipped = find_packages(str(ROOT / package / where), found.get("exclude", ()))

    assert shipped
    assert not [name for name in shipped if "testing" in name.split(".")]


@pytest.mark.parametrize("package", PACKAGES)
def test_shipped_modules_import_no_fakes(package: str) -> None:
    shipped = shipped_sources(package)

    importers = [s.name for s in shipped for m in imported_modules(s) if ".testing" in m]

    assert not importers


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
