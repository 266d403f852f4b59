"""Publishes the conflist, and keeps it there until an uninstall."""

from __future__ import annotations

import asyncio

from weave_cni_shim.host.install import Conflist
from weave_model.errors import DomainError

NOT_WRITTEN = "the CNI configuration is not written yet"


class Publication:
    """The conflist on the host. `problem` is the reason why it is not there, empty if it is."""

    def __init__(self, conflist: Conflist) -> None:
        self.problem = NOT_WRITTEN
        self._conflist = conflist
        self._has_ended = False
        self._was_there = conflist.is_present
        # A publication in progress must not come after the end.
        self._lock = asyncio.Lock()

    async def publish(self) -> None:
        """Writes the conflist. Idempotent. Does nothing after `end`."""
        async with self._lock:
            if not self._has_ended:
                self.problem = await asyncio.to_thread(self._published)
                self._was_there |= not self.problem

    async def keep(self) -> None:
        """Writes the conflist again if it was there, and another program has removed it."""
        if self._was_there and not self._conflist.is_present:
            await self.publish()

    async def end(self) -> None:
        """Removes the conflist permanently. It is gone when this returns."""
        self._has_ended = True
        async with self._lock:
            await asyncio.to_thread(self._conflist.leave)

    def _published(self) -> str:
        try:
            self._conflist.publish()
        except DomainError as error:
            return str(error)
        return ""
