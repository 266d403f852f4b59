"""Keeps for the next process when each allowed lookup expires, one line of JSON for each change.

The kernel's sets cannot hold the times, because each answer would then need a transaction. The file
is in memory, and ends with the boot like the table and the monotonic clock.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Lookup, Lookups
from weave_runtime.retried import Retried

# Another form needs another name.
NAME = "npc/lookup-times-1.jsonl"
_SPARE_BYTES = 64 << 10
# The fields of a lookup, and its time.
_Line = tuple[str, str, str, float]


class TimesFile:
    """Belongs to one event loop."""

    def __init__(self, run_dir: Path, lookups: Lookups) -> None:
        self._path = run_dir / NAME
        self._lookups = lookups
        self._writing = Retried("note when the addresses of domain names close")
        # The number of bytes that may be appended before the file is rewritten.
        self._room = 0

    def read(self) -> dict[Lookup, float]:
        """What the former process has noted. Unreadable lines are skipped."""
        found = {}
        with suppress(OSError):
            for line in self._path.read_bytes().splitlines():
                with suppress(ValueError, msgspec.DecodeError):
                    pod, name, address, until_s = msgspec.json.decode(line, type=_Line)
                    found[Lookup(Prefix.parse(pod), name, Prefix.parse(address))] = until_s
        return found

    def save(self, *, tries_again: bool = False) -> None:
        """Writes the changes. After a failure, which the status shows, only with `tries_again`."""
        changed = self._lookups.take_times()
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
                # The names are those that pods have looked up.
                temporary.touch(0o600)
                every = self._lookups.closed | dict(self._lookups.times())
                room = _SPARE_BYTES + temporary.write_bytes(_lines(every))
                temporary.rename(self._path)
            self._room = room

    def remove(self) -> None:
        """No policy names a domain any more. Idempotent."""
        self._room = 0
        self._writing.give_up()
        with suppress(OSError):
            self._path.unlink()


def _lines(times: dict[Lookup, float]) -> bytes:
    return msgspec.json.Encoder().encode_lines(
        (str(pod), name, str(address), until_s) for (pod, name, address), until_s in times.items()
    )
