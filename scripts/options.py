"""Writes what follows from the declarations of options: `python -m scripts.options`.

These are the lists of variables, and the chart's way from a value to its variable. If a template
sets a variable itself, because the value needs a conversion or a condition, it gets no line here.
"""

from __future__ import annotations

import importlib
import json
import re
import sys
import textwrap
import typing
from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

import yaml

from weave_runtime.configuration.addresses import hide_password
from weave_runtime.configuration.config import _Option, _options

ROOT = Path(__file__).resolve().parents[1]
NAMES = Path("libs/runtime/src/weave_runtime/configuration/variable_names.py")
CHART = Path("charts/weave-net")
TEMPLATE = CHART / "templates/_options.tpl"
SCHEMA = CHART / "values.schema.json"
_MARK = "Written by `make chart` from the declarations of options. Do not edit."
_SOURCES = ("cli/src/**/*.py", "libs/*/src/**/*.py", "services/*/src/**/*.py", "lab/src/**/*.py")
# Libraries read these variables of the chart without an option.
_CHART_WITHOUT_OPTION = {"WEAVE_BASE_PORT": "port", "WEAVE_KUBE_API_SERVER": "kubernetes.apiServer"}
# The services read these values from the ConfigMap of settings.yaml. A variable would override it.
_LIVE = {"WEAVE_EGRESS", "WEAVE_NAME_SERVERS", "WEAVE_RECORD", "WEAVE_STAGING"}
_HARMLESS_WITHOUT_OPTION = {"WEAVE_BASE_PORT"}
# The depth of a container's variables in daemonset.yaml.
_INDENT = " " * 12

# The options of each process, by the name of its container.
Declared = Mapping[str, Sequence[_Option]]


class Contradiction(Exception):
    """A declaration does not fit another one, or the chart. The text says what to change."""


def declared() -> dict[str, list[_Option]]:
    """The options of the services and of the sidecar."""
    modules = {
        path.parents[2].name: f"{path.parent.name}.config"
        for path in sorted(ROOT.glob("services/*/src/*/config.py"))
    }
    modules["weave"] = "weave_cli.sidecar.__main__"
    return {name: _options(importlib.import_module(each).Config) for name, each in modules.items()}


def files(options: Declared, root: Path = ROOT) -> dict[Path, str]:
    """The text of each file, by its path below `root`. Raises Contradiction."""
    every = [item for items in options.values() for item in items]
    plain = _plain(options, root)
    return {
        NAMES: _names(every, root),
        TEMPLATE: _template(every, plain),
        SCHEMA: _schema([item for items in plain.values() for item in items], root),
    }


def _names(options: Sequence[_Option], root: Path) -> str:
    sources = (path.read_text() for pattern in _SOURCES for path in root.glob(pattern))
    read = {name for text in sources for name in re.findall(r'"(WEAVE_\w+)"', text)}
    harmless = {item.env for item in options if item.spec.harmless} | _HARMLESS_WITHOUT_OPTION
    for item in options:
        if item.env in harmless and (item.spec.secret or item.spec.show is hide_password):
            raise Contradiction(f"{item.env} can hold a secret: remove `harmless`")
    lists = [
        ("ALL", "The variables of options, and other WEAVE_ variables that the source names."),
        ("SECRETS", "The variables of options that are a `secret`."),
        ("HARMLESS", "The variables whose values a bug report may show."),
    ]
    names = [
        read | {item.env for item in options},
        {item.env for item in options if item.spec.secret},
        harmless,
    ]
    # A name in quotes would count as a use, here and in scripts/compatibility.
    return f'"""{_MARK}"""\n' + "".join(
        f'\n# {comment}\n_{title} = """\n{textwrap.fill(" ".join(sorted(each)), 100)}\n"""\n'
        f"{title} = tuple(_{title}.split())\n"
        for (title, comment), each in zip(lists, names, strict=True)
    )


def _plain(options: Declared, root: Path) -> dict[str, list[_Option]]:
    """For each container, the options that get their chart value as it is."""
    templates = [path for path in (root / CHART).glob("templates/*.*") if path != root / TEMPLATE]
    text = "".join(path.read_text() for path in templates)
    by_hand = set(re.findall(r"name: (\w+)", text)) | _LIVE
    containers = set(re.findall(r'include "weave-net\.options\.([\w-]+)"', text))
    values = yaml.safe_load((root / CHART / "values.yaml").read_text())
    plain = {
        name: [o for o in items if o.spec.chart and not o.spec.secret and o.env not in by_hand]
        for name, items in options.items()
        if name in containers
    }
    for items in plain.values():
        for item in items:
            _compare_default(item, values)
    return plain


def _compare_default(item: _Option, values: Any) -> None:
    try:
        value = reduce(getitem, _path(item), values)
    except KeyError, TypeError:
        raise Contradiction(f"values.yaml lacks {item.spec.chart}: add it with a comment") from None
    text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
    if text and item.read([text], "values.yaml") != item.default:
        raise Contradiction(
            f"values.yaml has {item.spec.chart}: {json.dumps(value)}, but the default of "
            f"{item.flag} is {item.text_of(item.default)}: make them equal"
        )


def _template(options: Sequence[_Option], plain: Declared) -> str:
    own = dict(_CHART_WITHOUT_OPTION)
    for item in options:
        if (value := item.spec.chart) is not None and own.setdefault(item.env, value) != value:
            raise Contradiction(f"{item.env} has the values {own[item.env]} and {value}: keep one")
    lines = [
        f"{{{{/* {_MARK} */}}}}",
        "",
        "{{/* The variables that the chart sets, each with the values that decide on it. */}}",
        '{{- define "weave-net.ownVariables" }}',
        *(f'{name}: "{value}"' for name, value in sorted(own.items())),
        "{{- end }}",
    ]
    for container, items in plain.items():
        lines += ["", f'{{{{- define "weave-net.options.{container}" }}}}']
        lines += [_INDENT + line for item in items for line in _entry(item)]
        lines += ["{{- end }}"]
    return "\n".join(lines) + "\n"


def _entry(item: _Option) -> list[str]:
    value = f".Values.{item.spec.chart}"
    if typing.get_origin(item.kind) is tuple:
        line = f'- {{name: {item.env}, value: {{{{ join "," . | quote }}}}}}'
        return [f"{{{{- with {value} }}}}", line, "{{- end }}"]
    # Helm reads numbers as floats, and would print a large one with an exponent.
    value += " | int64" if item.kind is int else ""
    return [f"- {{name: {item.env}, value: {{{{ {value} | quote }}}}}}"]


def _schema(options: Iterable[_Option], root: Path) -> str:
    """Adds the entries that are missing. One that is there stays, because it may be stricter."""
    schema = json.loads((root / SCHEMA).read_text())
    for item in options:
        *parents, name = _path(item)
        place = schema
        for parent in parents:
            group = {"type": "object", "additionalProperties": False, "properties": {}}
            place = place["properties"].setdefault(parent, group)
        place["properties"].setdefault(name, _type(item.kind))
    return json.dumps(schema, indent=2) + "\n"


def _type(kind: Any) -> dict[str, Any]:
    if typing.get_origin(kind) is tuple:
        return {"type": "array", "items": _type(typing.get_args(kind)[0])}
    if members := getattr(kind, "__members__", None):
        return {"enum": [each.value for each in members.values()]}
    return {"type": {bool: "boolean", int: "integer"}.get(kind, "string")}


def _path(item: _Option) -> list[str]:
    return (item.spec.chart or "").split(".")


def main() -> None:
    """Writes the files that are stale."""
    try:
        wanted = files(declared())
    except Contradiction as error:
        sys.exit(str(error))
    for path, text in wanted.items():
        if not (ROOT / path).exists() or (ROOT / path).read_text() != text:
            (ROOT / path).write_text(text)
            print(f"{path} is written")


if __name__ == "__main__":
    main()
