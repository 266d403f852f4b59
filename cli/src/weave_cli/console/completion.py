"""`weave completion`: a script that lets a shell complete the words of the command."""

from __future__ import annotations

import argparse
from collections.abc import Iterable

SHELLS = ("bash", "zsh")


def completion(parser: argparse.ArgumentParser, shell: str) -> str:
    """The script. It holds all words, so a shell does not run the command to complete one."""
    # Only this command needs it.
    import shtab

    script: str = shtab.complete(parser, shell)
    return script.rstrip("\n")


def offer_words(action: argparse.Action, words: Iterable[str]) -> None:
    """Completes an argument with these words. Unlike with `choices`, others are accepted, too."""
    listed = " ".join(words)
    function = f"_weave_{action.dest}"
    _offer(
        action,
        bash=function,
        zsh=f"({listed})",
        preamble={"bash": f"{function}() {{ compgen -W '{listed}' -- \"$1\"; }}"},
    )


def offer_files(action: argparse.Action) -> None:
    """Completes an argument with names of files."""
    _offer(action, bash="_shtab_compgen_files", zsh="_files")


def _offer(action: argparse.Action, **by_shell: object) -> None:
    # shtab reads this attribute.
    vars(action)["complete"] = by_shell
