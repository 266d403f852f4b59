"""Reference pages of the `weave` command and of the services' options, made from their help."""

from __future__ import annotations

import contextlib
import importlib
import io
import os
import re
from collections.abc import Iterator
from unittest import mock

from weave_cli.__main__ import main
from weave_runtime.configuration.config import _options

SERVICES = ("gossip", "ipam", "router", "npc", "cni_shim", "remote", "host")
_COMMAND = re.compile(r"^    ([a-z][\w-]*)(?:  |$)", re.MULTILINE)


def command_page() -> str:
    """One section with the help text of each command."""
    sections = ["# The weave command\n"]
    for words in [[], *_commands([])]:
        heading = f"## weave {' '.join(words)}".rstrip()
        sections.append(f"{heading}\n\n```text\n{_help(words)}```\n")
    return "\n".join(sections)


def options_page() -> str:
    """One table with the options of each service."""
    sections = [
        "# Options of the services\n",
        "An option is a flag or an environment variable. The flag has priority.\n",
    ]
    for service in SERVICES:
        config = importlib.import_module(f"weave_{service}.config").Config
        rows = [
            f"| `{item.flag}`<br>`{item.env}` | {_cell(item.spec.help)}"
            f" | {_code(item.expectation[2:-1])} |"
            for item in _options(config)
        ]
        header = "| flag and variable | meaning | values and default |\n|---|---|---|"
        sections.append(f"## {service.replace('_', '-')}\n\n{header}\n" + "\n".join(rows) + "\n")
    return "\n".join(sections)


def _commands(words: list[str]) -> Iterator[list[str]]:
    """Yield all commands below the given one, each before its own."""
    for name in _COMMAND.findall(_help(words)):
        if name != "help":
            yield [*words, name]
            yield from _commands([*words, name])


def _help(words: list[str]) -> str:
    said = io.StringIO()
    # The environment gives the width of the text.
    with (
        mock.patch.dict(os.environ, {"COLUMNS": "80"}),
        contextlib.redirect_stdout(said),
        contextlib.suppress(SystemExit),
    ):
        main([*words, "--help"])
    return said.getvalue()


def _cell(text: str) -> str:
    return text.replace("|", "\\|")


def _code(text: str) -> str:
    return f"`{_cell(text)}`" if text else ""
