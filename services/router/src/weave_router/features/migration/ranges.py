"""The stored ranges of the old network. They outlive the option, until the migration is finished.

It is a file and not a record of the store, because `legacy_rules` reads it before the router runs.
"""

from __future__ import annotations

import logging
from pathlib import Path

from weave_model.prefix import Prefix
from weave_runtime.filesystem.files import replace_file

# One CIDR on each line. Another form needs another name.
FILE = "migration-from-1"

log = logging.getLogger(__name__)


def load(state_dir: Path) -> tuple[Prefix, ...]:
    """The ranges. Empty: there is no migration, or the file is unreadable."""
    try:
        return tuple(map(Prefix.parse, (state_dir / FILE).read_text().split()))
    except FileNotFoundError:
        return ()
    except (OSError, ValueError) as error:
        log.warning("%s is ignored, so set migration-from again: %s", state_dir / FILE, error)
        return ()


def store(state_dir: Path, ranges: tuple[Prefix, ...]) -> None:
    """Replaces the ranges. Raises OSError."""
    if ranges:
        replace_file(state_dir / FILE, "".join(f"{each}\n" for each in ranges).encode())
    else:
        (state_dir / FILE).unlink(missing_ok=True)
