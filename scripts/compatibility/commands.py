"""Prints the commands and options of a source tree, one fact per line: `commands.py TREE`.

It imports the code of that tree, so it runs in a process of its own.
"""

from __future__ import annotations

import argparse
import sys
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from unittest import mock


def _of_commands(tree: Path) -> Iterator[str]:
    for path in (tree / "pyproject.toml", tree / "lab/pyproject.toml"):
        project = tomllib.loads(path.read_text()).get("project", {})
        for name, entry in project.get("scripts", {}).items():
            # Each command builds its parser in another function. All of them end here.
            stop = mock.patch.object(
                argparse.ArgumentParser, "parse_known_args", autospec=True, side_effect=SystemExit
            )
            with stop as parse, suppress(SystemExit):
                resolve_name(entry)(["--help"])
            yield from _of_parser(name, parse.call_args.args[0])


def _of_parser(command: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    yield f"{command}: the command"
    position = 0
    for action in parser._actions:  # noqa: SLF001 - argparse has no public list
        position += not action.option_strings
        names = [f"flag {each}" for each in action.option_strings] or [f"argument {position}"]
        if action.required and action.nargs not in ("*", "..."):
            yield f"{command}: requires {max(names, key=len)}"
        nargs = action.nargs
        if nargs == argparse.PARSER and isinstance(action.choices, dict):
            nargs = None if action.required else "?"
            for word, inner in action.choices.items():
                yield from _of_parser(f"{command} {word}", inner)
        # Some arguments list their values only for the completion of a shell.
        offered = getattr(action, "complete", {}).get("zsh", "")
        choices = action.choices or (offered[1:-1].split() if offered.startswith("(") else ())
        for name in names:
            yield from _of_input(f"{command}: {name}", nargs, choices)


def _of_input(name: str, nargs: int | str | None, choices: Iterable[object]) -> Iterator[str]:
    if nargs in (0, "?", "*", "..."):
        yield f"{name} without a value"
    if nargs in (None, 1, "?", "*", "+", "..."):
        yield name
    if nargs not in (None, 0, 1, "?"):
        yield f"{name} with several values"
    yield from (f"{name} with the value {each}" for each in choices)


def _of_services(tree: Path) -> Iterator[str]:
    reader = "weave_runtime.configuration.config"
    options_of = resolve_name(f"{reader}:_options")
    for path in tree.glob("services/*/src/*/__main__.py"):
        service = path.parent.name
        yield f"{service}: the command"
        if service == "weave_sleeve":
            defaults = resolve_name("weave_sleeve.__main__:_DEFAULTS")
            yield from (f"{service}: argument {at + 1}" for at in range(len(defaults)))
            continue
        for item in options_of(import_module(f"{service}.config").Config):
            members = getattr(item.kind, "__members__", {})
            nargs = "?" if item.kind is bool else None
            choices = (each.value for each in members.values())
            yield from _of_input(f"{service}: flag {item.flag}", nargs, choices)
            for variable in filter(None, (item.env, getattr(item.spec, "former_env", ""))):
                yield f"{service}: variable {variable}"
            if item.spec.positional:
                yield f"{service}: argument 1 with several values"
            if item.default is resolve_name(f"{reader}:REQUIRED"):
                yield f"{service}: requires flag {item.flag}"


if __name__ == "__main__":
    root = Path(sys.argv[1])
    sys.path[:0] = map(
        str, [*root.glob("*/src"), *root.glob("libs/*/src"), *root.glob("services/*/src")]
    )
    print(*_of_commands(root), *_of_services(root), sep="\n")
