"""Keeps the marks of the directory in a file, one line of JSON for each change.

A line goes to the page cache before the kernel gets its pods, so a killed npc loses none.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from weave_model.prefix import Prefix
from weave_npc.core.pods.marks import Mark, Marks, Stamp
from weave_runtime.filesystem.journal import Journal

# Another form needs another name.
NAME = "pod-marks-1.jsonl"
# The name, and then the fields of a mark.
_Line = tuple[str, int, list[tuple[str, str, str, list[str]]], Stamp, int, Stamp]


class MarksFile:
    """Reads the file at once."""

    def __init__(self, state_dir: Path) -> None:
        self._journal = Journal(state_dir / NAME, "store the versions of pods")
        stored = {}
        for name, version, lost, agreed, at, newest in self._journal.read(_Line):
            with suppress(ValueError):
                by_pod = {each[:3]: tuple(map(Prefix.parse, each[3])) for each in lost}
                stored[name] = Mark(version, by_pod, agreed, at, newest)
        self.marks = Marks(stored)

    def save(self, *, tries_again: bool = False) -> None:
        """Writes the changes, as `Journal.save` does."""
        if (changed := self.marks.take_changes()) or tries_again:
            whole = partial(_lines, self.marks.all)
            self._journal.save(_lines(changed), whole, tries_again=tries_again)


def _lines(marks: dict[str, Mark]) -> Iterator[object]:
    for name, (version, lost, *rest) in marks.items():
        yield name, version, [(*pod, list(map(str, had))) for pod, had in lost.items()], *rest
