"""Tells the next process which of the kernel's counts are in the files already.

The kernel goes on counting while npc restarts. The file ends with the boot, as the table does.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from weave_npc.core.growth import Growth
from weave_runtime.filesystem.files import replace_file

# Another form needs another name.
NAME = "npc/record-counts-1.json"


@dataclass(slots=True)
class Checkpoint:
    """The last reading of the table with this fingerprint."""

    fingerprint: str = ""
    # Seconds since 1970.
    read_s: float = 0.0
    namespaces: tuple[str, ...] = ()
    growths: dict[str, Growth] = field(default_factory=dict)

    @classmethod
    def load(cls, run_dir: Path) -> Checkpoint:
        """Empty without a readable file."""
        try:
            return msgspec.json.decode((run_dir / NAME).read_bytes(), type=cls)
        except OSError, msgspec.DecodeError:
            return cls()

    def save(self, run_dir: Path) -> None:
        """Raises OSError."""
        replace_file(run_dir / NAME, msgspec.json.encode(self))
