"""Compares commands, flags, variables, HTTP routes and metrics. Each is a line `owner: fact`."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from scripts.site.metrics import declared_metrics

# Some variables are read without an option.
_VARIABLE = re.compile(r'"((?:WEAVE|OTEL|KUBERNETES|CNI)_[A-Z0-9_]+)"')
# A server of pages names the flag that gives its address.
_SERVER = re.compile(r'\boption(?:: str = |=)"(--[\w-]+)"')
_METRIC_AS_TEXT = re.compile(r"# TYPE (weave\w+) (\w+)\\n.*?\1\{\{(.*?)\}\}", re.DOTALL)


def breaks(old: Path, new: Path) -> Iterator[str]:
    """What is gone, and what a former command did not require."""
    before, now = set(_facts(old)), set(_facts(new))
    for fact in sorted(before ^ now):
        owner, is_demand, _ = fact.partition(": requires ")
        if not is_demand and fact in before:
            yield f"{fact} is gone"
        elif is_demand and fact in now and f"{owner}: the command" in before:
            yield f"{fact} now"


def _facts(tree: Path) -> Iterator[str]:
    command = [sys.executable, "-I", str(Path(__file__).with_name("commands.py")), str(tree)]
    yield from subprocess.check_output(command, text=True).splitlines()
    for path in tree.glob("services/*/src/**/metrics.py"):
        for name, kind, labels, _ in declared_metrics(path):
            yield from _of_metric(name, kind, labels)
    for folder in ("cli", "libs/*", "services/*"):
        for path in tree.glob(f"{folder}/src/**/*.py"):
            if "testing" not in path.relative_to(tree).parts:
                yield from _of_source(path.read_text())


def _of_source(text: str) -> Iterator[str]:
    yield from (f"environment: variable {name}" for name in _VARIABLE.findall(text))
    for name, kind, sample in _METRIC_AS_TEXT.findall(text):
        yield from _of_metric(name, kind, re.findall(r"(\w+)=", sample))
    if server := _SERVER.search(text):
        yield from (f"HTTP on {server[1]}: route {route}" for route in _routes(ast.parse(text)))


def _of_metric(name: str, kind: str, labels: Iterable[str]) -> Iterator[str]:
    yield f"metric {name}: the {kind}"
    yield from (f"metric {name}: label {each}" for each in labels)


def _routes(source: ast.Module) -> Iterator[str]:
    """Finds `path == "/healthz"`, and `case ["pods", peer]` for the words of a path."""
    for node in ast.walk(source):
        if isinstance(node, ast.Compare) and ast.unparse(node.left) == "path":
            yield from re.findall(r"'(/[^']*)'", ast.unparse(node))
        elif isinstance(node, ast.MatchSequence):
            yield "".join(f"/{_word(each)}" for each in node.patterns)


def _word(pattern: ast.pattern) -> str:
    if isinstance(pattern, ast.MatchValue):
        return ast.unparse(pattern).strip("'")
    return "..." if isinstance(pattern, ast.MatchStar) else "WORD"
