"""Removes dead attachments: on GC, and without a request for runtimes that never call GC.

containerd never calls GC, because its go-cni does not support it. And a DEL is lost if a runtime
loses its state. If a network namespace is gone, its attachment is certainly dead.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from datetime import timedelta

from weave_cni_shim.addresses.source import AddressSource
from weave_cni_shim.addresses.sources import AddressSources
from weave_cni_shim.attach.attacher import Attacher
from weave_cni_shim.clients.backends import Ipam, Router
from weave_cni_shim.core.failure import CniError
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey
from weave_model.errors import DomainError, NotReady
from weave_runtime.tasks.retried import Retried

# A sandbox that looked dead is checked again after this time.
CONFIRM_S = 5.0

log = logging.getLogger(__name__)


class Collector:
    """Removes dead attachments. Ignores those with an attach or detach in progress."""

    def __init__(
        self, attacher: Attacher, ipam: Ipam, router: Router, sources: AddressSources
    ) -> None:
        self._attacher = attacher
        self._ipam = ipam
        self._router = router
        self._sources = sources
        # Attachments that looked dead at the last check. One whose sandbox is just being replaced
        # will not look dead twice.
        self._suspects: frozenset[AttachmentKey] = frozenset()
        # Whether the next check comes after CONFIRM_S. True at the start, because a reboot leaves
        # dead attachments, and while there are new suspects.
        self._looks_soon = True

    async def collect(self, network: str, valid: Collection[tuple[str, str]]) -> list[str]:
        """Removes all attachments of a network except `valid` (container id,
        interface). Returns the failures.

        Raises DomainError if the existing attachments cannot be listed.
        """
        # Skips attachments that have a call in the meantime. The runtime may have written `valid`
        # before it added them.
        with self._attacher.turns.observed() as in_use:
            known = set(await self._ipam.keys(network))
            known |= {item.key for item in await self._router.attachments(network)}
            stale = {
                key
                for key in known
                if key.container_id != NODE_CONTAINER_ID
                and (key.container_id, key.interface) not in valid
            }
            return await self._remove(stale, self._detach, in_use.__contains__)

    async def collect_dead(self) -> list[str]:
        """Removes attachments of all networks that were dead at this check and the last
        one. Returns the failures."""
        live = await self._router.attachments("")
        dead = frozenset(item.key for item in live if not item.sandbox_exists)
        confirmed, self._suspects = dead & self._suspects, dead
        self._looks_soon = dead != confirmed
        is_busy = self._attacher.turns.is_busy
        return await self._remove(confirmed, self._attacher.detach_dead, is_busy)

    async def run(self, interval: timedelta) -> None:
        """Removes dead attachments forever."""
        interval_s = interval.total_seconds()
        check = Retried("remove stale attachments")
        while True:
            await asyncio.sleep(min(interval_s, CONFIRM_S) if self._looks_soon else interval_s)
            # The status shows by itself that ipam or the router is not ready.
            with check.attempt(), suppress(NotReady):
                if failures := await self.collect_dead():
                    raise DomainError("; ".join(failures))

    async def _remove(
        self,
        stale: Collection[AttachmentKey],
        detach: Callable[[AttachmentKey, AddressSource], Awaitable[bool]],
        is_in_use: Callable[[AttachmentKey], bool],
    ) -> list[str]:
        failures = []
        for key in sorted(stale):
            if is_in_use(key):
                continue
            try:
                if not await detach(key, self._sources.stored(key)):
                    continue
                log.info("removed a stale attachment", extra={"attachment": str(key)})
            except (DomainError, CniError) as error:
                failures.append(f"{key}: {error}")
        return failures

    async def _detach(self, key: AttachmentKey, source: AddressSource) -> bool:
        await self._attacher.detach(key, "", source)
        return True
