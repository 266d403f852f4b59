"""Compares the values of the chart: none is removed or narrowed, and new ones are optional.

A changed rule counts as narrower unless it is clearly wider. Widen a pattern with `|` at its end.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

Schema = dict[str, Any]
_CHART = "charts/weave-net"
_NO_RULES = {"$schema", "$comment", "title", "description", "default"}
_OF_PARTS = {"properties", "additionalProperties", "required", "items"}


def breaks(old: Path, new: Path) -> Iterator[str]:
    """One line for each rule that refuses values which the former chart accepted."""
    before, now = (json.loads((t / _CHART / "values.schema.json").read_text()) for t in (old, new))
    defaults = yaml.safe_load((old / _CHART / "values.yaml").read_text())
    return (f"chart value {line.lstrip('.')}" for line in _changes("", before, now, defaults))


def _changes(name: str, old: Schema, new: Schema, default: Any = None) -> Iterator[str]:
    """Each former form of a value must fit one of the present forms."""
    for form in _forms(old):
        found = [
            [*_of_rules(name, form, each), *_of_parts(name, form, each, default)]
            for each in _forms(new)
        ]
        yield from min(found, key=len)


def _forms(schema: Schema) -> list[Schema]:
    rest = dict(schema)
    if "anyOf" in rest:
        forms = rest.pop("anyOf")
    elif "if" in rest:
        forms = [rest.pop("if") | rest.pop("then", {}), rest.pop("else", {})]
    else:
        return [schema]
    return [each for form in forms for each in _forms(rest | form)]


def _of_rules(name: str, old: Schema, new: Schema) -> Iterator[str]:
    for rule in sorted(new.keys() - _NO_RULES - _OF_PARTS):
        if rule not in old or not _allows_as_much(rule, old[rule], new[rule]):
            yield f"{name}: {rule} was {old.get(rule, 'free')}, and is {new[rule]}"


def _allows_as_much(rule: str, old: Any, new: Any) -> bool:
    if rule in ("type", "enum"):
        before, now = (each if isinstance(each, list) else [each] for each in (old, new))
        return all(each in now for each in before)
    if rule.startswith(("min", "max")):
        return bool(new <= old if rule.startswith("min") else new >= old)
    return bool(new == old or (rule == "pattern" and new.startswith(f"{old}|")))


def _of_parts(name: str, old: Schema, new: Schema, default: Any) -> Iterator[str]:
    defaults = default if isinstance(default, dict) else {}
    for key in sorted({*new.get("required", ())} - {*old.get("required", ())}):
        yield f"{name}.{key} " + (
            "can no longer be null" if key in defaults else "must be optional"
        )
    if "items" in new:
        yield from _changes(f"{name}.ITEM", old.get("items", {}), new["items"])
    for key in {**old.get("properties", {}), **new.get("properties", {}), "OTHER": None}:
        before, now = _part(old, key), _part(new, key)
        if before is None:
            yield from _of_addition(f"{name}.{key}", now or {})
        elif now is None:
            yield f"{name}.{key} was removed"
        elif now:
            yield from _changes(f"{name}.{key}", before, now, defaults.get(key))


def _part(schema: Schema, key: str) -> Schema | None:
    """None: the key is refused."""
    found = schema.get("properties", {}).get(key, schema.get("additionalProperties", True))
    return {True: {}, False: None}[found] if isinstance(found, bool) else dict(found)


def _of_addition(name: str, schema: Schema) -> Iterator[str]:
    """After `--reuse-values --set new.one=1` the other keys of `new` are absent."""
    yield from (f"{name}.{key} must be optional" for key in schema.get("required", ()))
    for key, inner in schema.get("properties", {}).items():
        yield from _of_addition(f"{name}.{key}", inner)
