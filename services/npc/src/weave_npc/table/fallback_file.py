"""Leaves the fallback where the router finds it, also while npc is down (docs/adr/0029)."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from weave_netlink.policy_table import FALLBACK_FILE, Fallback
from weave_npc.core.enforcement.local_pods import Protected
from weave_npc.kernel import fallback
from weave_runtime.tasks.retried import Retried

# The time of the file limits the length of a gap that npc has not seen begin.
_TOUCH_S = 1.0


class FallbackFile:
    """It exists while policies protect a pod of this node. The run directory is in memory, so no
    call waits for a disk."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._path = run_dir / FALLBACK_FILE
        self._wanted: tuple[int, int, Protected] | None = None
        self._work = Retried("tell the router which pods have network policies")

    def former(self) -> tuple[int, float]:
        """The table of the former process, and the seconds since that process last knew it to be
        right. Zeros: there is no such table."""
        with suppress(OSError):
            if found := Fallback.read(self._run_dir):
                return found.identity, max(0, time.time() - self._path.stat().st_mtime)
        return 0, 0

    def put(self, identity: int, port: int, protected: Protected) -> None:
        """Describes the table that npc has written. A failure does not hold policies up."""
        if (identity, port, protected) != self._wanted:
            self._wanted = identity, port, protected
            self._write()

    def remove(self) -> None:
        """Afterwards the router closes no pod. Raises OSError."""
        self._wanted = None
        self._path.unlink(missing_ok=True)

    async def keep(self, is_right: Callable[[], bool]) -> None:
        """Touches the file while the table is right, and repairs it, until it is cancelled."""
        with self._work:
            while True:
                await asyncio.sleep(_TOUCH_S)
                if self._work.failure:
                    self._write()
                elif self._wanted and self._wanted[2] and is_right():
                    try:
                        os.utime(self._path)
                    except OSError:
                        self._write()

    def _write(self) -> None:
        identity, port, protected = self._wanted or (0, 0, {})
        with self._work.attempt():
            if not protected:
                self._path.unlink(missing_ok=True)
                return
            self._path.parent.mkdir(parents=True, exist_ok=True)
            draft = self._path.with_suffix(".new")
            draft.write_bytes(Fallback(identity, port, fallback.requests(protected)).encode())
            # The folder decides who may read it.
            draft.chmod(0o644)
            draft.rename(self._path)
