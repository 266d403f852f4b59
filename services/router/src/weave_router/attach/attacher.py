"""Carries out the two-phase attach of docs/adr/0003: Prepare, Activate, Detach, Check.

A lock serialises the work on one attachment. Different attachments run in parallel. Work that has
begun continues even if the caller leaves, so that kernel and records always agree.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from dataclasses import replace
from functools import partial
from typing import Any

from weave_model.attachment import DOCKER, AttachmentKey, Route, Workload
from weave_model.errors import Aborted, Absent, Conflict, DomainError
from weave_model.prefix import Prefix
from weave_model.subnets import origin_of, subnets_of
from weave_router.attach.pod_ports import PodPorts, pod_link
from weave_router.attach.sweeper import Sweeper
from weave_router.core import naming
from weave_router.core.attach import ports, sandbox
from weave_router.core.attach.attachments import Attachment, Phase, Record, check_addresses
from weave_router.core.attach.sandbox import Difference
from weave_router.core.errors import KernelRefused, NoDataPlane
from weave_router.core.gateways import networks_behind
from weave_router.kernel.api import Kernel
from weave_router.kernel.pod_link import Attached
from weave_router.node.node import Node
from weave_router.node.records import Records
from weave_router.reconcile.locks import NamedLocks
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.background import BackgroundWork

log = logging.getLogger(__name__)


class Attacher:
    """Carries out attaches. Belongs to one event loop. The calls to the
    kernel run in `executor`."""

    def __init__(self, node: Node, kernel: Kernel, executor: Executor, records: Records) -> None:
        # Held by all work on the link of a pod.
        self.locks = NamedLocks()
        self.sweeper = Sweeper(kernel.tracking)
        # Updates the rules, and returns whether the kernel took them.
        self.write_rules: Callable[[], Awaitable[bool]] | None = None
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._records = records
        self._ports = PodPorts(node, kernel, executor)
        self._work = BackgroundWork()
        # The generations of attachments whose Activate has come.
        self._to_open: dict[AttachmentKey, int] = {}
        self._on_attached: Callable[[Record], Coroutine[Any, Any, None]] | None = None
        self._on_detached: Callable[[AttachmentKey], None] = lambda _: None

    def when_changed(
        self,
        attached: Callable[[Record], Coroutine[Any, Any, None]],
        detached: Callable[[AttachmentKey], None],
    ) -> None:
        """Sets the functions that are called after each attach and before each removal."""
        self._on_attached, self._on_detached = attached, detached

    async def prepare(self, wanted: Attachment, *, opens: bool = False) -> Record:
        """Creates the interface. With `opens` it also opens the port.
        Errors: see Router.Prepare."""
        if reason := self._node.no_attach():
            raise NoDataPlane(reason)
        check_addresses(wanted, self._node.universes)
        return await self._work.complete(self._attach(wanted) if opens else self._prepare(wanted))

    async def activate(self, key: AttachmentKey, generation: int) -> Record:
        """Opens the port. Errors: see Router.Activate."""
        return await self._work.complete(self._activate(key, generation))

    async def detach(self, key: AttachmentKey) -> bool:
        """Closes the port and removes the interface. False: there was nothing to remove."""
        return await self._work.complete(self._detach(key))

    async def relocate(self, key: AttachmentKey, netns_path: str, workload: Workload) -> None:
        """Follows an interface into another sandbox. Errors: see Router.Relocate."""
        await self._work.complete(self._relocate(key, netns_path, workload))

    async def check(self, key: AttachmentKey, netns_path: str) -> list[Difference]:
        """All differences between a sandbox and its desired state. Changes
        nothing. Raises Absent."""
        record = self._node.attachments.get(key)
        if record is None:
            raise Absent(f"{key} is not attached")
        path = netns_path or record.attachment.netns_path
        found = await run_in(
            self._executor, lambda: self._kernel.inspect(path, record.link, record.identity)
        )
        wanted = sandbox.of(record)
        return sandbox.differences(wanted, found)

    def forget_all(self) -> None:
        """Forgets all attachments, after their links were removed."""
        for record in list(self._node.attachments):
            self.sweeper.release(record.attachment.addresses)
            self._forget(record)
            self._records.drop(record.key)

    async def close(self) -> None:
        """Waits for the work in progress."""
        await self._work.finish()

    async def _prepare(self, wanted: Attachment) -> Record:
        def may_open() -> bool:
            return self._to_open.get(wanted.key) == wanted.generation

        async with self.locks.holding(naming.pod_link(wanted.key)):
            record = await self._prepared(wanted, may_open)
            self._records.put(record)
            return record

    async def _attach(self, wanted: Attachment) -> Record:
        async with self.locks.holding(naming.pod_link(wanted.key)):
            record = await self._prepared(wanted, self._work.current_caller())
            if record.phase is Phase.ACTIVE:
                self._records.put(record)
                return record
            try:
                if self._work.is_abandoned():
                    raise Aborted(f"the caller that asked for {wanted.key} was cancelled")
                return await self._opened(record)
            except BaseException:
                # Parts of the port may be open already.
                await self._remove(replace(record, phase=Phase.ACTIVE))
                raise

    async def _prepared(self, wanted: Attachment, may_open: Callable[[], bool]) -> Record:
        record = self._node.attachments.existing(wanted)
        if record is not None:
            if await self._still_stands(record, wanted):
                record = self._node.attachments.renew(record, wanted)
                self._records.put(record)
                return record
            await self._remove(record)
        await self._give_up_dead_holders(wanted)
        return await self._make(wanted, may_open)

    async def _make(self, wanted: Attachment, may_open: Callable[[], bool]) -> Record:
        """Creates the interface. The same thread opens the port if the port may open by then."""
        node = self._node
        inherited = await self._inherited(wanted)
        link = node.attachments.free_link_name(wanted.key)
        record = node.attachments.begin_prepare(wanted, link, node.pod_mtu)
        if inherited:
            # Only now is it certain that no running pod has them.
            self.sweeper.release(inherited)
        pod = pod_link(record, *self._wanted_routes(record))
        needs_rules = subnets_of(wanted.key.network) or any(
            each.selects(record) for each in node.features
        )
        is_settled = self.sweeper.is_settled(wanted.addresses) and not needs_rules
        open_port = self._ports.opener(record)

        def work() -> tuple[Attached, bool]:
            made = self._kernel.attach(pod, wanted.netns_path)
            return made, is_settled and may_open() and open_port()

        try:
            made, is_open = await run_in(self._executor, work)
        except BaseException:
            self._forget(record)
            raise
        record = node.attachments.prepared(
            wanted.key, made.routes, made.identity, is_separate=made.is_separate
        )
        # The caller may have left at the last moment. Then the port is closed with its interface.
        return self._note_open(record) if is_open and may_open() else record

    async def _inherited(self, wanted: Attachment) -> list[Prefix]:
        if not wanted.workload.namespace:
            # No pod. An adopted container brings its own connections.
            return []
        rings, name = self._node.mesh.rings or {}, self._node.own.name
        # ipam may know of a new block before the router does.
        is_known = all(
            (ring := rings.get(each.family)) and ring.owner_of(each) == name
            for each in wanted.addresses
        )
        return await self.sweeper.inherited(wanted.addresses, rings if is_known else None)

    async def _activate(self, key: AttachmentKey, generation: int) -> Record:
        self._to_open[key] = generation
        try:
            async with self.locks.holding(naming.pod_link(key)):
                return await self._opened(self._node.attachments.to_activate(key, generation))
        finally:
            self._to_open.pop(key, None)

    async def _opened(self, record: Record) -> Record:
        if record.phase is Phase.ACTIVE:
            return record
        # The address may have been released a moment ago. Its new connections must not be swept.
        await self.sweeper.settled(record.attachment.addresses)
        if subnets_of(record.key.network) and not (self.write_rules and await self.write_rules()):
            raise KernelRefused(f"cannot isolate {record.key}: see `weave status`")
        for feature in self._node.features:
            if feature.selects(record):
                await feature.admit(record, self._work.current_caller())
        failed = await self._ports.open(record)
        if failed:
            await self._ports.close(record)
            raise KernelRefused(f"cannot open the port of {record.key}: {failed[0].reason}")
        record = self._note_open(record)
        self._records.put(record)
        return record

    def _note_open(self, record: Record) -> Record:
        record = self._node.attachments.activated(record)
        if self._node.separated:
            # A route of the host may be in the place of this pod's route.
            self._node.on_change()
        elif networks_behind(record.attachment.workload, self._node.settings.gateway_pods):
            # Such a pod has rules of its own.
            self._node.on_change()
        elif record.mtu < self._node.mtu and self._node.attachments.is_narrowest(record):
            # The rules for the MSS name the smallest MTU.
            self._node.on_change()
        self._node.signals.port_opened.emit(record)
        if self._on_attached is not None:
            self._work.start(self._on_attached(record))
        return record

    async def _relocate(self, key: AttachmentKey, path: str, workload: Workload) -> None:
        kernel = self._kernel
        async with self.locks.holding(naming.pod_link(key)):
            record = self._node.attachments.get(key)
            if record is None:
                raise Absent(f"{key} is not attached")
            known = await run_in(self._executor, partial(kernel.identify, path))
            found = await run_in(self._executor, partial(kernel.inspect, path, record.link, known))
            if known is None or found is None or not found.mac:
                raise Absent(f"the interface of {key} is not in {path}")
            moved = replace(record.attachment, netns_path=path, workload=workload)
            record = replace(record, attachment=moved, identity=known)
            record = replace(record, routes=sandbox.followed(record, found).routes)
            # The move has removed the neighbour entries.
            pod = pod_link(record, record.routes)
            pod = replace(pod, sandbox=replace(pod.sandbox, ranges=tuple(self._node.universes)))
            await run_in(self._executor, partial(kernel.repair, pod, path, known))
            self._on_detached(key)
            self._node.attachments.adopt(record)
            self._records.put(record)
            if self._on_attached is not None:
                self._work.start(self._on_attached(record))

    async def _detach(self, key: AttachmentKey) -> bool:
        async with self.locks.holding(naming.pod_link(key)):
            record = self._node.attachments.get(key)
            if record is None:
                return False
            await self._remove(record)
            return True

    async def _remove(self, record: Record) -> None:
        # First of all, because a watched sandbox stays alive.
        self._on_detached(record.key)
        closing = ports.closing(ports.port(record), self._node.tables)

        def work() -> None:
            if record.phase is not Phase.PREPARED:
                # Objects that are gone cannot be closed. The removal of the
                # link removes the others.
                for failed in self._kernel.apply_to_pod(closing):
                    log.debug(
                        "could not close a part of a port",
                        extra={"what": str(failed.operation), "reason": failed.reason},
                    )
            self._kernel.detach(record.link)
            if record.is_separate or origin_of(record.key).network == DOCKER:
                # The sandbox is gone, or its pod continues with other interfaces.
                with contextlib.suppress(DomainError):
                    self._kernel.tidy(record.attachment.netns_path, record.identity)

        await run_in(self._executor, work)
        # Not before the link is gone: until then the pod could open new connections.
        self.sweeper.release(record.attachment.addresses)
        self._forget(record)
        if subnets_of(record.key.network) or record.mtu < self._node.mtu:
            self._node.on_change()
        self._node.signals.detached.emit(record)
        await self._records.forget(record.key)

    def _forget(self, record: Record) -> None:
        self._node.attachments.forget(record.key)
        # Without the record, only the link's own name identifies it.
        self.locks.touch(record.link)

    async def _still_stands(self, record: Record, wanted: Attachment) -> bool:
        """Whether this very sandbox already fulfils the repeated request."""
        expected = sandbox.sandbox(wanted, record.mtu, record.routes)
        found = await run_in(
            self._executor, lambda: self._kernel.inspect(wanted.netns_path, record.link)
        )
        is_there = found is not None and bool(found.mac)
        return is_there and not sandbox.differences(expected, found)

    async def _give_up_dead_holders(self, wanted: Attachment) -> None:
        """Releases the addresses of dead sandboxes whose DEL never came. Raises Conflict if the
        other attachment is alive."""
        for address in wanted.addresses:
            holder = self._node.attachments.holder_of(address, wanted.key)
            if holder is None or holder.phase is Phase.PREPARING:
                continue
            if await run_in(self._executor, partial(self._kernel.has_link, holder.link)):
                raise Conflict(f"address {address} is attached to {holder.key}")
            log.info("removed a dead attachment", extra={"key": str(holder.key)})
            await self._remove(holder)

    def _wanted_routes(self, record: Record) -> tuple[tuple[Route, ...], tuple[Route, ...]]:
        """Routes of a new interface, and those that replace them if it gets no default route."""
        attachment = record.attachment
        if attachment.no_routes:
            return (), ()
        universe = sandbox.universe_routes(attachment, self._node.universes)
        if attachment.routes:
            return sandbox.with_gateways(attachment.routes), ()
        # With interfaces in several subnets, these choose the right one.
        parts = [each for each in attachment.subnets if each not in self._node.universes]
        own = sandbox.universe_routes(attachment, subnets_of(record.key.network) or parts)
        return (*sandbox.default_routes(attachment), *own), universe
