"""Compares attachments with the kernel, for CHECK and for the list of attachments."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import Executor

from weave_model.attachment import AttachmentKey
from weave_router.attach.attacher import Attacher
from weave_router.core.attach.attachments import Phase, Record, Standing
from weave_router.core.attach.sandbox import Difference
from weave_router.core.errors import NoEntry, NoSuchNamespace
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.reconcile.reconciler import Reconciler
from weave_router.reconcile.threads import run_in


class AttachmentCheck:
    """Changes nothing. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        kernel: Kernel,
        executor: Executor,
        attacher: Attacher,
        reconciler: Reconciler,
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._attacher = attacher
        self._reconciler = reconciler

    async def differences(self, key: AttachmentKey, netns_path: str) -> list[Difference]:
        """Compares one attachment with its desired state. Raises Absent."""
        inside = await self._attacher.check(key, netns_path)
        record = self._node.attachments.get(key)
        return inside + (await self._reconciler.host_differences(record) if record else [])

    async def attached_in(self, netns_path: str) -> list[Record]:
        """The attachments of the namespace that a path leads to now. Raises NoSuchNamespace."""
        identity = await run_in(self._executor, lambda: self._kernel.identify(netns_path))
        if identity is None:
            raise NoSuchNamespace(f"network namespace {netns_path} does not exist")
        return [
            record
            for record in self._node.attachments
            if identity == record.identity
            or (record.identity is None and record.attachment.netns_path == netns_path)
        ]

    async def standing(self, records: Iterable[Record]) -> dict[AttachmentKey, Standing]:
        """How much of each of these attachments the kernel still has."""
        wanted = list(records)
        return await run_in(self._executor, lambda: {r.key: self._standing(r) for r in wanted})

    def _standing(self, record: Record) -> Standing:
        if record.phase is Phase.PREPARING or self._kernel.has_link(record.link):
            return Standing.WHOLE
        identity = record.identity
        try:
            is_there = identity and identity == self._kernel.identify(record.attachment.netns_path)
        except NoEntry:
            # There is no proof that the sandbox is dead.
            is_there = True
        return Standing.WITHOUT_LINK if is_there else Standing.DEAD
