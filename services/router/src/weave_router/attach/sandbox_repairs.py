"""Restores the link of an attachment, and adapts the host to changes that the pod made."""

from __future__ import annotations

import logging
from concurrent.futures import Executor
from dataclasses import replace
from functools import partial

from weave_model.attachment import AttachmentKey, Workload
from weave_router.attach.pod_ports import PodPorts, pod_link
from weave_router.core import naming
from weave_router.core.attach import sandbox
from weave_router.core.attach.attachments import Phase, Record
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.node.records import Records
from weave_router.reconcile.locks import NamedLocks
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.background import BackgroundWork

log = logging.getLogger(__name__)


class SandboxRepairs:
    """Changes attachments that exist already. Belongs to one event loop.

    All work on the link of a pod holds its lock of `locks`. Work that has begun continues even if
    the caller leaves.
    """

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, records: Records, locks: NamedLocks
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._records = records
        self._locks = locks
        self._ports = PodPorts(node, kernel, executor)
        self._work = BackgroundWork()

    async def repair(self, record: Record) -> bool:
        """Restores what a sandbox lost. Creates an interface that is gone again.

        False: the attachment has changed in the meantime. Raises DomainError if the repair fails.
        """
        return await self._work.complete(self._repair(record))

    async def follow(self, record: Record, found: SandboxFound) -> Record:
        """Adapts the host end of a link to changes that the pod made at its
        end. Returns the record."""
        return await self._work.complete(self._follow(record, found))

    async def restore_name(self, key: AttachmentKey, workload: Workload) -> None:
        """Gives an attachment its workload, if it has lost that."""
        async with self._locks.holding(naming.pod_link(key)):
            record = self._node.attachments.get(key)
            if record is not None and record.attachment.has_lost_name:
                named = replace(record.attachment, workload=workload)
                self._records.put(self._node.attachments.renew(record, named))
                self._node.on_change()

    async def close(self) -> None:
        """Waits for the work in progress."""
        await self._work.finish()

    async def _repair(self, record: Record) -> bool:
        async with self._locks.holding(naming.pod_link(record.key)):
            if self._node.attachments.get(record.key) != record:
                return False
            if record.identity is None:
                return False
            path, known = record.attachment.netns_path, record.identity
            pod = pod_link(record, record.routes)
            if sandbox.has_routes_of_docker(record.attachment):
                pod = replace(pod, sandbox=replace(pod.sandbox, ranges=tuple(self._node.universes)))
            if await run_in(self._executor, partial(self._kernel.has_link, record.link)):
                await run_in(self._executor, partial(self._kernel.repair, pod, path, known))
                return True
            made = await run_in(self._executor, partial(self._kernel.attach, pod, path, known))
            if pod.sandbox.ranges:
                await run_in(self._executor, partial(self._kernel.repair, pod, path, known))
            if made.is_separate and not record.is_separate:
                record = replace(record, is_separate=True)
                self._node.attachments.adopt(record)
                self._records.put(record)
            if record.phase is Phase.ACTIVE:
                await self._ports.open_now(record)
            return True

    async def _follow(self, record: Record, found: SandboxFound) -> Record:
        followed = sandbox.followed(record, found)
        if followed == record:
            return record
        async with self._locks.holding(naming.pod_link(record.key)):
            if self._node.attachments.get(record.key) != record:
                return record
            self._node.attachments.adopt(followed)
            self._records.put(followed)
            if replace(followed, routes=record.routes) == record:
                return followed
            failed = await self._ports.change(record, followed)
            if followed.mtu != record.mtu:
                # The rules for the MSS name the smallest MTU.
                self._node.on_change()
            log.info(
                "adapted the host to a change in a sandbox",
                extra={
                    "key": str(record.key),
                    "mac": followed.hardware_address.hex(":"),
                    "mtu": followed.mtu,
                    "separate": followed.is_separate,
                    "refused": "; ".join(each.reason for each in failed),
                },
            )
            if followed.is_separate and not record.is_separate:
                pod, path = pod_link(followed, followed.routes), followed.attachment.netns_path
                separate = partial(self._kernel.separate, pod, path, followed.identity)
                await run_in(self._executor, separate)
            return followed
