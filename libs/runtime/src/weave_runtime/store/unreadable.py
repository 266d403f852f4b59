"""Keeps the records that a service cannot read, as files in its state directory.

There no later write replaces them, and no earlier release fails on them. They are reported until
an operator deletes the files.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import re
from collections.abc import Callable
from pathlib import Path

from weave_runtime.filesystem.files import replace_file, sync_folder
from weave_runtime.store.protocol import Store, StoreError

_FOLDER = "unreadable"
# A file name has at most 255 bytes.
_MAX_NAME = 200

log = logging.getLogger(__name__)


async def set_aside(store: Store, state_dir: Path, read: Callable[[str, bytes], object]) -> None:
    """Moves each entry for which `read` raises an error from the store to a file.

    Raises StoreError. An entry stays in the store until its file is on the disk.
    """
    reasons = {}
    entries = await store.load()
    for key, value in entries.items():
        try:
            read(key, value)
        except Exception as error:  # noqa: BLE001 - damaged bytes can cause any error in a decoder
            reasons[key] = str(error)
    for key, reason in reasons.items():
        try:
            await asyncio.to_thread(keep, state_dir, key, entries[key], reason)
        except OSError as error:
            raise StoreError(
                f"the record {key!r} cannot be read ({reason}), and no copy of it can be written "
                f"to {state_dir / _FOLDER}: {error.strerror}. The store was not changed"
            ) from error
    if reasons:
        await store.commit(dict.fromkeys(reasons))


def keep(state_dir: Path, key: str, value: bytes, reason: str) -> None:
    """Writes the file of a record, and logs it. Idempotent. Raises OSError."""
    name = re.sub(r"[^A-Za-z0-9-]", "_", key)[:_MAX_NAME]
    digest = hashlib.sha256(key.encode() + value).hexdigest()[:16]
    path = state_dir / _FOLDER / f"{name}.{digest}"
    replace_file(path, value)
    sync_folder(path.parent)
    sync_folder(state_dir)
    log.warning(
        "kept an unreadable record", extra={"key": key, "reason": reason, "file": str(path)}
    )


def files(state_dir: Path | None) -> list[str]:
    """The paths of all kept records."""
    try:
        return sorted(map(str, state_dir.glob(f"{_FOLDER}/[!.]*"))) if state_dir else []
    except OSError:
        return []  # The status must answer while the disk fails.
