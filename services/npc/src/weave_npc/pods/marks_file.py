"""Keeps the marks of the directory in a file, one line of JSON for each change.

A line goes to the page cache before the kernel gets its pods, so a killed npc loses none.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from weave_model.prefix import Prefix
from weave_npc.core.pods.marks import Mark, Marks, Stamp
from weave_runtime.retried import Retried

# Another form needs another name.
NAME = "pod-marks-1.jsonl"
_SPARE_BYTES = 64 << 10
# The name, and then the fields of a mark.
_Line = tuple[str, int, list[tuple[str, str, str, list[str]]], Stamp, int, Stamp]


class MarksFile:
    """Reads the file at once. It skips unreadable lines, such as a power cut leaves."""

    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / NAME
        self._writing = Retried("store the versions of pods")
        # The number of bytes that may be appended before the file is rewritten.
        self._room = 0
        stored = {}
        with self._writing.attempt(), suppress(FileNotFoundError):
            for line in self._path.read_bytes().splitlines():
                with suppress(ValueError, msgspec.DecodeError):
                    name, version, lost, agreed, at, newest = msgspec.json.decode(line, type=_Line)
                    by_pod = {each[:3]: tuple(map(Prefix.parse, each[3])) for each in lost}
                    stored[name] = Mark(version, by_pod, agreed, at, newest)
        self.marks = Marks(stored)

    def save(self, *, tries_again: bool = False) -> None:
        """Writes the changes. After a failure, which the status shows, only with `tries_again`."""
        changed = self.marks.take_changes()
        if not (tries_again if self._writing.failure else changed):
            return
        with self._writing.attempt():
            lines = _lines(changed)
            room, self._room = self._room - len(lines), 0
            if room > 0:
                with self._path.open("ab") as file:
                    file.write(lines)
            else:
                self._path.parent.mkdir(parents=True, exist_ok=True)
                temporary = self._path.with_suffix(".tmp")
                room = _SPARE_BYTES + 2 * temporary.write_bytes(_lines(self.marks.all))
                temporary.rename(self._path)
            self._room = room


def _lines(marks: dict[str, Mark]) -> bytes:
    return msgspec.json.Encoder().encode_lines(
        (name, version, [(*pod, list(map(str, had))) for pod, had in lost.items()], *rest)
        for name, (version, lost, *rest) in marks.items()
    )
