"""Keeps the addresses of deleted pods in the sets of the rules."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState
from weave_router.features.deleted_pods.core import rules
from weave_router.node.feature import Feature
from weave_router.node.signals import Applied
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# Each round of the router reads the sets. Stale endpoints and DNS answers last far less long.
MOST_ADDRESSES, KEPT_S = 1024, 3600.0
# The DEL gets its answer first, and a burst of them takes few transactions.
_GATHER_S = 0.02


class DeletedPods(Feature):
    """Belongs to one event loop."""

    def __init__(self, router: Router) -> None:
        self._node = router.node
        self._kernel = router.kernel
        self._executor = router.threads.reconcile
        # The time of each deletion, the oldest first.
        self._deleted: dict[Prefix, float] = {}
        self._wake = asyncio.Event()
        router.node.signals.detached.connect(self._on_detached)
        router.node.signals.port_opened.connect(self._on_opened)
        router.node.signals.applied.connect(self._on_round)

    async def start(self, found: KernelState) -> None:
        """See `Feature`."""
        for key in await run_in(self._executor, self._read):
            self._deleted[Prefix.from_bytes(key, len(key) * 8)] = time.monotonic()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return rules.share(inputs)

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Writes the sets after each change and each round, forever."""
        writing = Retried("refuse the clients of deleted pods")
        while True:
            await self._wake.wait()
            await asyncio.sleep(_GATHER_S)
            self._wake.clear()
            with writing.attempt():
                if not self._node.idle:
                    await self._write()

    def _read(self) -> list[bytes]:
        return [key for name in rules.SETS.values() for key in self._kernel.noted(name)]

    async def _write(self) -> None:
        since, attachments = time.monotonic() - KEPT_S, self._node.attachments
        self._deleted = {
            address: at
            for address, at in list(self._deleted.items())[-MOST_ADDRESSES:]
            if at > since and not attachments.link_of(address)
        }
        keys = {
            name: {each.to_bytes() for each in self._deleted if each.family is family}
            for family, name in rules.SETS.items()
        }
        await run_in(self._executor, lambda: self._kernel.fill(keys))

    def _on_detached(self, record: Record) -> None:
        for address in record.attachment.addresses:
            self._deleted.pop(address, None)
            self._deleted[address] = time.monotonic()
        self._wake.set()

    def _on_opened(self, record: Record) -> None:
        if any(each in self._deleted for each in record.attachment.addresses):
            self._wake.set()

    def _on_round(self, _: Applied) -> None:
        """A flush has emptied the sets, or an address has been there for too long."""
        if self._deleted:
            self._wake.set()
