"""Stores the last known entries of Coordination, for a restart while the API server is unreachable.

While the API server is unreachable no peer can write, so the entries are still valid. After a
reboot they are not used: the machine may have been off for days, and other peers may own its
addresses now.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from pathlib import Path

from weave_runtime.rpc.coordination import Entry
from weave_runtime.store import Store

_KEY = "coordination"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


class KeptEntries:
    """Keeps all entries in the store of this agent."""

    def __init__(self, store: Store, boot_id: Path = _BOOT_ID) -> None:
        self._store = store
        self._boot_id = boot_id

    async def save(self, entries: Mapping[str, Entry]) -> None:
        """Replaces the stored entries."""
        shown = {
            key: [entry.revision, base64.b64encode(entry.value).decode()]
            for key, entry in entries.items()
        }
        document = {"boot": self._boot_id.read_text(), "entries": shown}
        await self._store.commit({_KEY: json.dumps(document).encode()})

    async def load(self) -> dict[str, Entry] | None:
        """The entries stored since the machine booted. None if there are none."""
        raw = (await self._store.load(_KEY)).get(_KEY)
        boot, entries = _decode(raw) if raw else (None, None)
        return entries if boot == self._boot_id.read_text() else None


def check_entry(key: str, value: bytes) -> None:
    """Raises an error if this is the entry of `KeptEntries`, and it cannot be read."""
    if key == _KEY:
        _decode(value)


def _decode(raw: bytes) -> tuple[str, dict[str, Entry]]:
    document = json.loads(raw)
    return document["boot"], {
        key: Entry(revision, base64.b64decode(value))
        for key, (revision, value) in document["entries"].items()
    }
