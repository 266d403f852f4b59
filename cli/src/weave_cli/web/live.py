"""The current state as JSON. A browser gets only the parts that are newer than its own."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping

from weave_model.version import VERSION
from weave_runtime.tasks.waits import is_set_within

# Then the browser asks again. The server has a time limit, which a slow connection needs, too.
WAIT_S = 2.0


class Live:
    """The parts of the state, each with the revision of its last change."""

    def __init__(self) -> None:
        self._parts: dict[str, tuple[int, bytes]] = {}
        self._revision = 0
        # Revisions count only within one run, and `kubectl weave web` leads a browser to the next.
        self._origin = f'"run":"{secrets.token_hex(8)}","build":"{VERSION}"'.encode()
        self._changed = asyncio.Event()

    def update(self, parts: Mapping[str, bytes]) -> None:
        """Replaces parts with JSON. Waiting browsers get them if any differs."""
        new = {
            name: part
            for name, part in parts.items()
            if name not in self._parts or self._parts[name][1] != part
        }
        if not new:
            return
        self._revision += 1
        self._parts |= {name: (self._revision, part) for name, part in new.items()}
        self._changed.set()
        self._changed = asyncio.Event()

    async def newer(self, revision: int, wait_s: float = WAIT_S) -> bytes:
        """What has changed since this revision. Waits a while if nothing has."""
        if revision == self._revision:
            await is_set_within(self._changed, wait_s)
        return self._json(revision)

    def whole(self) -> bytes:
        """All parts."""
        return self._json(0)

    def _json(self, revision: int) -> bytes:
        parts = [b'"revision":%d' % self._revision, self._origin]
        parts += [
            b'"%s":%s' % (name.encode(), part)
            for name, (changed, part) in self._parts.items()
            if changed > revision
        ]
        return b"{" + b",".join(parts) + b"}"
