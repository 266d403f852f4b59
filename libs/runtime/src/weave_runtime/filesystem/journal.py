"""A file that gets a line of JSON for each change, and is rewritten when it has grown."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from weave_runtime.tasks.retried import Retried

_SPARE_BYTES = 64 << 10


class Journal:
    """Only its owner can read the file. `purpose` is as for `Retried`."""

    def __init__(self, path: Path, purpose: str) -> None:
        self._path = path
        self._writing = Retried(purpose)
        # The number of bytes that may be appended before the file is rewritten.
        self._room = 0

    def read(self, kind: Any) -> Iterator[Any]:
        """All lines of a type. It skips unreadable ones, such as a power cut leaves."""
        lines = []
        with self._writing.attempt(), suppress(FileNotFoundError):
            lines = self._path.read_bytes().splitlines()
        for line in lines:
            with suppress(ValueError, msgspec.DecodeError):
                yield msgspec.json.decode(line, type=kind)

    def save(
        self, changed: Iterable[object], whole: Callable[[], Iterable[object]], *, tries_again: bool
    ) -> None:
        """Writes the changes. After a failure, which the status shows, only with `tries_again`."""
        encode = msgspec.json.Encoder().encode_lines
        lines = encode(changed)
        if not (tries_again if self._writing.failure else lines):
            return
        with self._writing.attempt():
            room, self._room = self._room - len(lines), 0
            if room > 0:
                with self._path.open("ab") as file:
                    file.write(lines)
            else:
                self._path.parent.mkdir(parents=True, exist_ok=True)
                temporary = self._path.with_suffix(".tmp")
                temporary.touch(0o600)
                room = _SPARE_BYTES + 2 * temporary.write_bytes(encode(whole()))
                temporary.rename(self._path)
            self._room = room

    def remove(self) -> None:
        """Idempotent."""
        self._room = 0
        self._writing.give_up()
        with suppress(OSError):
            self._path.unlink()
