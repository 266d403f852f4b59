"""Publishes and withdraws the conflist, one step after the other."""

from __future__ import annotations

import asyncio
import logging

from weave_cni_shim.install import Conflist
from weave_model.errors import DomainError

NOT_WRITTEN = "the CNI configuration is not written yet"

log = logging.getLogger(__name__)


class Publication:
    """The conflist on the host. `problem` is the reason why it is not there, empty if it is."""

    def __init__(self, conflist: Conflist) -> None:
        self.problem = NOT_WRITTEN
        self._conflist = conflist
        self._has_ended = False
        # The failure that the last withdrawal logged.
        self._failure = ""
        # A publication in progress must not come after the end.
        self._lock = asyncio.Lock()

    async def publish(self) -> None:
        """Writes the conflist. Idempotent. Does nothing after `end`."""
        async with self._lock:
            if not self._has_ended:
                self.problem = await asyncio.to_thread(self._published)

    async def withdraw(self) -> None:
        """Removes the conflist until the next publication. Idempotent. A disk error is only
        logged."""
        self.problem = NOT_WRITTEN
        failure = ""
        try:
            await asyncio.to_thread(self._conflist.withdraw)
        except OSError as error:
            failure = str(error)
        if failure and failure != self._failure:
            log.warning("the CNI configuration stays, although no pod can be added: %s", failure)
        self._failure = failure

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
