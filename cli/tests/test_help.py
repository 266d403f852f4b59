"""`weave --help` lists the commands in groups."""

from __future__ import annotations

import re

from cli.tests.command import Weave
from weave_cli.parsers.parser import make_parser

GROUP = re.compile(r"^  (\S.*):\n((?:    .*\n)+)", re.MULTILINE)
COMMAND = re.compile(r"^    (\S+)", re.MULTILINE)


def groups(weave: Weave) -> dict[str, list[str]]:
    return {title: COMMAND.findall(lines) for title, lines in GROUP.findall(weave("help").out)}


def test_each_command_is_in_one_group(weave: Weave) -> None:
    """A new command needs a place in `weave_cli.parsers.groups`."""
    listed = [name for names in groups(weave).values() for name in names]

    assert sorted(listed) == sorted(make_parser()[1].choices)


def test_commands_of_one_task_stand_together(weave: Weave) -> None:
    assert groups(weave)["find a fault"] == ["why", "verify", "ipam", "flows", "policy"]
