"""`weave completion`, as the shells use it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from cli.tests.command import Weave

# What bash does when a user presses the tabulator key.
COMPLETE = """
source "$0"
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_shtab_weave
printf '%s\n' "${COMPREPLY[@]}"
"""


@pytest.fixture
def script(weave: Weave, tmp_path: Path) -> Path:
    path = tmp_path / "weave.bash"
    path.write_text(weave("completion", "bash").out)
    return path


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("weave st", "status stop"),
        ("weave status pe", "peers"),
        ("weave policy dr", "drops dry-run"),
        ("weave report --output w", "wide"),
        ("weave --run-dir /run/weave rmpeer --f", "--force"),
    ],
)
def test_bash_completes_commands_options_and_values(script: Path, line: str, offered: str) -> None:
    done = subprocess.run(
        ["bash", "-c", COMPLETE, script, *line.split()], capture_output=True, text=True, check=True
    )

    assert done.stdout.split() == offered.split()


def test_zsh_gets_a_function_for_its_completion_system(weave: Weave) -> None:
    text = weave("completion", "zsh").out

    assert text.startswith("#compdef weave\n")
    assert ":(connections peers " in text


def test_bash_completes_the_file_of_a_policy(script: Path) -> None:
    done = subprocess.run(
        ["bash", "-c", COMPLETE, script, "weave", "policy", "dry-run", str(script)[:-2]],
        capture_output=True,
        text=True,
        check=True,
    )

    assert done.stdout.strip() == str(script)
