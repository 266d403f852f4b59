"""Allocates addresses for interfaces that other plugins create. Then
weave-ipam is their IPAM plugin.

As in an attach, an ADD that fails or loses its caller leaves nothing behind. Only ipam knows such
an address. So ipam is asked first: an address that existed before belongs to another ADD.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence

from weave_cni_shim.attach.turns import Turn, Turns
from weave_cni_shim.clients.backends import Ipam
from weave_cni_shim.core.frame import Request
from weave_cni_shim.core.port import Allocated
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import DomainError
from weave_model.prefix import Prefix
from weave_runtime.tasks.cancelling import uninterrupted

# For the address alone. A whole attach has the time of --add-timeout.
ALLOCATE_S = 30.0

log = logging.getLogger(__name__)


class AddressAdds:
    """Allocates addresses without an interface. `postpone` stores a DEL that must wait."""

    def __init__(
        self, ipam: Ipam, turns: Turns, *, postpone: Callable[[Request], Awaitable[None]]
    ) -> None:
        self._ipam = ipam
        self._turns = turns
        self._postpone = postpone
        # Attachments that had their address before an ADD, so an earlier caller uses it.
        self._repeated: set[AttachmentKey] = set()

    def is_repeated(self, key: AttachmentKey) -> bool:
        """Whether more than one ADD got the current address of the attachment, or a running
        call may get it."""
        return key in self._repeated or self._turns.is_busy(key)

    async def allocate(
        self,
        key: AttachmentKey,
        workload: Workload,
        subnets: Sequence[Prefix],
        requested: Sequence[Prefix],
        removal: Request,
    ) -> Allocated:
        """Idempotent. Raises DomainError. An error or a cancellation leaves nothing behind."""
        async with self._turns.turn_to_add(key) as turn:
            held = await self._ipam.lookup(key)
            try:
                async with turn.in_time(None):
                    allocated = await self._ipam.allocate(
                        key, workload, subnets, requested, ALLOCATE_S
                    )
            except BaseException:
                # The answer may be lost, so the address may be allocated anyway.
                if not held.addresses:
                    await uninterrupted(self._take_back(turn, key, removal))
                raise
            if held.addresses:
                self._repeated.add(key)
            else:
                self._repeated.discard(key)
            return allocated

    async def release(self, key: AttachmentKey) -> None:
        """Idempotent. Stops a running `allocate`. Raises DomainError."""
        async with self._turns.turn_to_remove(key):
            await self._ipam.release(key)
            self._repeated.discard(key)

    async def _take_back(self, turn: Turn, key: AttachmentKey, removal: Request) -> None:
        try:
            await self._ipam.release(key)
        except DomainError as error:
            turn.note_failed_removal()
            log.warning("could not return an address: %s", error, extra={"attachment": str(key)})
            try:
                await self._postpone(removal)
            except OSError as disk:
                log.error(  # noqa: TRY400 - the disk is full, not the program wrong
                    "could not store its DEL either: %s", disk, extra={"attachment": str(key)}
                )
