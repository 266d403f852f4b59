"""Keeps for the next process when each allowed lookup expires, one line of JSON for each change.

The kernel's sets cannot hold the times, because each answer would then need a transaction. The file
is in memory, and ends with the boot like the table and the monotonic clock.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Lookup, Lookups
from weave_runtime.filesystem.journal import Journal

# Another form needs another name.
NAME = "npc/lookup-times-1.jsonl"
# The fields of a lookup, and its time.
_Line = tuple[str, str, str, float]


class TimesFile:
    """Belongs to one event loop."""

    def __init__(self, run_dir: Path, lookups: Lookups) -> None:
        purpose = "note when the addresses of domain names close"
        self._journal = Journal(run_dir / NAME, purpose)
        self._lookups = lookups

    def read(self) -> dict[Lookup, float]:
        """What the former process has noted."""
        found = {}
        for pod, name, address, until_s in self._journal.read(_Line):
            with suppress(ValueError):
                found[Lookup(Prefix.parse(pod), name, Prefix.parse(address))] = until_s
        return found

    def save(self, *, tries_again: bool = False) -> None:
        """Writes the changes, as `Journal.save` does."""
        lookups = self._lookups
        self._journal.save(
            _lines(lookups.take_times()),
            lambda: _lines(lookups.closed | dict(lookups.times())),
            tries_again=tries_again,
        )

    def remove(self) -> None:
        """No policy names a domain any more. Idempotent."""
        self._journal.remove()


def _lines(times: dict[Lookup, float]) -> Iterator[object]:
    for (pod, name, address), until_s in times.items():
        yield str(pod), name, str(address), until_s
