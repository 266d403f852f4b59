"""The product has no code that only tests use."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = {
    path.relative_to(ROOT): ast.parse(path.read_text())
    for folder in ("cli", "lab", "libs", "services")
    for path in sorted(ROOT.glob(f"{folder}/**/src/weave_*/**/*.py"))
    if "testing" not in path.parts
}


def names(tree: ast.Module) -> Iterator[str]:
    """The functions, classes and constants of a module, and the methods of classes without a base.
    Other methods can belong to the interface of the base."""
    for node in tree.body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                yield node.name
            case ast.ClassDef():
                yield node.name
                if not node.bases:
                    yield from names(ast.Module([n for n in node.body if hasattr(n, "name")], []))
            case ast.Assign():
                yield from (each.id for each in node.targets if isinstance(each, ast.Name))
            case _:
                pass


def test_each_name_is_used_outside_tests() -> None:
    words = Counter[str]()
    for path in SOURCES:
        words.update(re.findall(r"\w+", (ROOT / path).read_text()))
    # Tests of a lab may need more than the command `weave-lab`.
    found = {path: names(tree) for path, tree in SOURCES.items() if path.parts[0] != "lab"}

    unused = [
        f"{path}: {name}"
        for path, each in found.items()
        for name in each
        if words[name] == 1 and not name.startswith("__")
    ]

    assert unused == []
