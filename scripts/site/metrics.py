"""The reference page of the metrics, made from the code that declares them."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_NAME = re.compile(r"weave\w+")


INTRODUCTION = """# Metrics

[Operations](../observe.md#metrics) shows how to turn them on and explains the alerts.

Port 6782 also serves `weave_service_up` with the label `service`. It is 0 for a service whose
metrics could not be read. The metrics `process_*` of each service, such as
`process_resident_memory_bytes`, have the same label. So has `weave_service_failures`, the number of
writes, repairs and checks that keep failing, and `weave_problems`, which counts the problems that
each service reports to `weave status`, by `severity` and `kind`.
"""


class Metric(NamedTuple):
    """One family. Its name is what Prometheus shows."""

    name: str
    kind: str
    labels: tuple[str, ...]
    text: str


def metrics_page(services: Path) -> str:
    """One table for each service."""
    sections = [INTRODUCTION]
    for service in sorted(services.iterdir()):
        rows = [
            f"| `{name}` | {kind} | {', '.join(f'`{each}`' for each in labels)} | {text} |\n"
            for path in service.glob("src/**/metrics.py")
            for name, kind, labels, text in declared_metrics(path)
        ]
        header = "| metric | type | labels | meaning |\n|---|---|---|---|\n"
        if rows:
            sections.append(f"## {service.name}\n\n{header}{''.join(sorted(rows))}")
    return "\n".join(sections)


def declared_metrics(path: Path) -> Iterator[Metric]:
    """Yield each name and text that stand together in a call, or in the tuples of a loop."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Call):
            labels = [each.value for each in node.keywords if each.arg == "labels"]
            yield from _metric(node.args, ast.unparse(node.func), labels)
        elif isinstance(node, ast.For) and isinstance(node.iter, ast.Tuple):
            for row in node.iter.elts:
                if isinstance(row, ast.Tuple):
                    yield from _metric(row.elts, ast.unparse(node.body[0]), [])


def _metric(values: list[ast.expr], maker: str, labels: list[ast.expr]) -> Iterator[Metric]:
    texts = [each.value for each in values[:2] if isinstance(each, ast.Constant)]
    if len(texts) == 2 and isinstance(texts[0], str) and _NAME.fullmatch(texts[0]):
        kinds = [kind for kind in ("latency", "histogram", "counter") if kind in maker.lower()]
        kind = {"latency": "histogram"}.get(kinds[0], kinds[0]) if kinds else "gauge"
        name = texts[0] + "_total" * (kind == "counter")
        names = tuple(name for each in labels for name in ast.literal_eval(each))
        yield Metric(name, kind, names, str(texts[1]))
