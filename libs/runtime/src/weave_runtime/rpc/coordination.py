"""The interface of all back-ends of Coordination.

A back-end reads and writes the shared store directly. Watches use a mirror of all entries, which a
task of the back-end updates. The limits below keep the mirror small. Keys are never deleted, and
revisions only grow.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from weave_model.errors import Aborted, Invalid, NotReady
from weave_runtime.rpc.watch import Table

# Together they limit the mirror to 64 MiB. In practice it has a few kilobytes: one ring, and one
# fence per removed peer.
MAX_KEY_BYTES = 256
MAX_VALUE_BYTES = 64 << 10
MAX_ENTRIES = 1024


# The version of the layout in Redis and in a ConfigMap. A release with a later one writes
# "<version> <oldest reader>" to FORMAT_KEY. Without that entry the version is 1.
FORMAT = 1
FORMAT_KEY = "weave.format"


class RevisionConflictError(Aborted):
    """Compare-and-swap found another revision."""

    def __init__(self, key: str, expected: int, present: int) -> None:
        super().__init__(f"{key!r} has revision {present}, not {expected}")
        self.present = present


class CoordinationAwayError(NotReady):
    """The back-end of Coordination cannot be reached or read. The text says why."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A value and the number of its writes. The first write is revision 1."""

    revision: int
    value: bytes


class Coordination(Protocol):
    """Compare-and-swap registers that all peers share.

    Any call may raise CoordinationAwayError.
    """

    @property
    def entries(self) -> Table[str, Entry]:
        """The mirror. It is complete when the store was read once."""
        ...

    async def get(self, key: str) -> Entry | None:
        """The entry in the store, or None.

        While the store is unreachable, a back-end may return the last entry that it saw since the
        machine booted, because no peer can write either. A caller that acts on the value uses
        `compare_and_swap`.
        """
        ...

    async def compare_and_swap(self, key: str, expected_revision: int, value: bytes) -> int:
        """Writes durably if the revision is still `expected_revision` (0: no entry).

        Returns the new revision. Raises RevisionConflictError, and Invalid over a limit.
        """
        ...

    async def follow(self) -> None:
        """Updates the mirror until cancelled. Continues when the store was unreachable."""
        ...

    async def close(self) -> None:
        """Closes connections of the back-end. Idempotent."""
        ...


def check_format(place: str, entry: Entry) -> None:
    """Takes the entry of FORMAT_KEY. Raises CoordinationAwayError if this release is too old for
    the other entries, and ValueError."""
    version, oldest_reader = map(int, entry.value.split())
    if oldest_reader > FORMAT:
        raise CoordinationAwayError(
            f"{place} was written by a newer version (format {version}, needs {oldest_reader} to "
            f"read, this is {FORMAT}). It was not changed. Run that version"
        )


def check_limits(key: str, value: bytes) -> None:
    """Raises Invalid for an empty key or a value over a limit."""
    if not key:
        raise Invalid("a key may not be empty")
    if key == FORMAT_KEY:
        raise Invalid(f"the key {key!r} is reserved")
    if len(key.encode()) > MAX_KEY_BYTES:
        raise Invalid(f"the key {key[:32]!r}... is over the limit of {MAX_KEY_BYTES} bytes")
    if len(value) > MAX_VALUE_BYTES:
        raise Invalid(
            f"the value of {key!r} has {len(value)} bytes, over the limit of {MAX_VALUE_BYTES}"
        )
