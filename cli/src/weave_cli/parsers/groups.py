"""`weave --help` lists the commands by task. Completion and parsing do not see these groups."""

from __future__ import annotations

import argparse
from typing import Any

_GROUPS = {
    "show the state": ("status", "ps", "report", "web"),
    "find a fault": ("why", "verify", "ipam", "flows", "policy"),
    "set up or remove a node": ("launch", "prime", "stop", "reset", "migration"),
    "add and remove peers": ("connect", "forget", "rmpeer"),
    "change how packets travel": ("encryption", "fastpath", "expose", "hide"),
    "connect and name containers": (
        *("attach", "detach"),
        *("dns-add", "dns-remove", "dns-lookup", "dns-args"),
    ),
    "get help": ("help", "version", "completion"),
}


class GroupedHelp(argparse.HelpFormatter):
    """Writes a section for each group in place of one list of all commands."""

    def add_argument(self, action: Any) -> None:
        if action.nargs != argparse.PARSER:
            super().add_argument(action)
            return
        # argparse has no public way to the help of commands.
        commands = {each.dest: each for each in action._get_subactions()}  # noqa: SLF001
        for title, names in _GROUPS.items():
            self.start_section(title)
            self.add_arguments(commands[name] for name in names)
            self.end_section()
