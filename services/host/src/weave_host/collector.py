"""Frees the addresses that Docker or podman could not release, because a process was down.

Only the kernel decides: an interface inside a container is never removed.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Collection

from weave.types.v1.types_pb2 import AttachmentKey
from weave_host.core.addresses import single
from weave_host.network import Network, engine_of, text_of
from weave_model.attachment import DOCKER
from weave_model.subnets import origin_of

# The longest time from the allocation to the start of a container. A slower start fails.
START_S = 120.0

log = logging.getLogger(__name__)


def parked_name(key: AttachmentKey) -> str:
    """The name of a Docker container's interface on the host, before and after the container."""
    # Network managers leave devices alone that are named like Docker's own.
    return f"vethd{origin_of(key).container_id[:10]}"


class Collector:
    """Belongs to one event loop."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._lock = asyncio.Lock()
        self._began = asyncio.get_running_loop().time()
        self._starting: dict[str, float] = {}

    def protect(self, key: AttachmentKey) -> None:
        """Gives a container time to start."""
        self._starting[text_of(key)] = asyncio.get_running_loop().time()

    def give_up(self, key: AttachmentKey) -> None:
        """Undoes `protect`."""
        self._starting.pop(text_of(key), None)

    async def collect(self, needed: Collection[str] = ()) -> None:
        """Raises DomainError. A start from before this process is not awaited if its address is
        `needed`."""
        async with self._lock:
            await self._collect(set(map(single, needed)), asyncio.get_running_loop().time())

    async def _collect(self, wanted: set[str], now: float) -> None:
        self._starting = {key: at for key, at in self._starting.items() if now < at + START_S}
        allocations = await self._network.allocations()
        attached = await self._network.attachments() if allocations else {}
        for allocation in allocations:
            key = text_of(allocation.key)
            item = attached.get(key)
            if item and not _is_parked(allocation.key):
                # With a name, its container has started.
                if self._starting.get(key, now) < now and item.attachment.workload.name:
                    self.give_up(allocation.key)
                continue
            has_run = item is not None and bool(item.attachment.workload.uid)
            is_early = now < self._began + START_S and wanted.isdisjoint(allocation.addresses)
            if has_run or not (is_early or key in self._starting):
                await self._network.remove(allocation.key)
                log.info("released an unused address", extra={"attachment": key})


def _is_parked(key: AttachmentKey) -> bool:
    try:
        return engine_of(key) == DOCKER and bool(socket.if_nametoindex(parked_name(key)))
    except OSError:
        return False
