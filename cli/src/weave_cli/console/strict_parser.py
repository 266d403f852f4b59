"""A parser that drops no typed value. Its commands are of the same class."""

from __future__ import annotations

import argparse
from typing import Any

_GIVEN = "given_options"


class _StoreOnce(argparse.Action):
    """argparse's own action keeps the last of several values."""

    def __call__(self, _: Any, arguments: Any, value: Any, word: str | None = None) -> None:
        # The value may be a secret, so the error does not show it.
        if word and vars(arguments).setdefault(_GIVEN, {}).setdefault(self.dest, value) != value:
            raise argparse.ArgumentError(self, "it takes one value, but has several")
        setattr(arguments, self.dest, value)


class StrictParser(argparse.ArgumentParser):
    """Refuses a second value of an option, and takes words before, between and after options."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.register("action", None, _StoreOnce)
        self._mixes = True

    def add_subparsers(self, **settings: Any) -> Any:
        # The words after a command are those of its own parser.
        self._mixes = False
        return super().add_subparsers(**settings)

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        arguments, rest = super().parse_known_args(args, namespace)
        # The method for mixed words may call this one, and forgets a `--`.
        if not (rest and self._mixes) or "--" in (args or ()):
            return arguments, rest
        self._mixes = False
        try:
            return self.parse_known_intermixed_args(args, namespace)
        finally:
            self._mixes = True
