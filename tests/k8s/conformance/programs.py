"""The programs of the suites, built once from two Go modules.

python -m tests.k8s.conformance.programs      builds what is missing, prints where it is
"""

from __future__ import annotations

from pathlib import Path

from tests.k8s.binaries import link_flags
from tests.k8s.go_programs import GoPrograms

_FOLDER = Path(__file__).parent
# It has the versions of `tests/k8s/tools`, so most packages are compiled already.
_KUBERNETES = GoPrograms(
    _FOLDER / "kubernetes",
    "conformance",
    {"agnhost": "./agnhost", "netpol.test": "./netpol"},
    link_flags,
)
_SUITES = GoPrograms(
    _FOLDER / "suites",
    "conformance",
    {
        "clusterpolicy.test": "sigs.k8s.io/network-policy-api/conformance",
        "cyclonus": "./cyclonus",
        "worker": "./worker",
    },
)
_MODULES = (_KUBERNETES, _SUITES)


def find(name: str) -> Path:
    """A program, built if need be. Raises Unavailable, CalledProcessError."""
    module = next(each for each in _MODULES if name in each.packages)
    return module.find_all([name])[0]


def version(module: str) -> str:
    """The version of a Go module that the suites are built from."""
    text = "".join((each.module / "go.mod").read_text() for each in _MODULES)
    return next(line.split()[1] for line in text.splitlines() if line.startswith(f"\t{module} "))


def source(module: str) -> Path:
    """The folder with the files of a Go module of the suites. Raises Unavailable."""
    return _SUITES.source(module)


def find_all() -> list[Path]:
    """All programs, built if need be. Raises Unavailable, CalledProcessError."""
    return [program for each in _MODULES for program in each.find_all(list(each.packages))]


if __name__ == "__main__":
    print(*find_all(), sep="\n")
