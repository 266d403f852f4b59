"""The host ends of pods in the kernel: their links, and the operations that open their ports."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import replace
from functools import partial

from weave_model.attachment import Route
from weave_router.core.attach import ports, sandbox
from weave_router.core.attach.attachments import Record
from weave_router.core.changes.diff import Operation
from weave_router.kernel.api import Failed, Kernel
from weave_router.kernel.pod_link import PodLink
from weave_router.node.node import Node
from weave_router.reconcile.threads import run_in

# A change of the ring arrives within milliseconds. A very busy node has two seconds.
RING_RETRY_S = 0.1
RING_TRIES = 20


class PodPorts:
    """Opens, changes and closes ports. Each method returns the operations that the kernel refused.

    Belongs to one event loop.
    """

    def __init__(self, node: Node, kernel: Kernel, executor: Executor) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor

    async def open(self, record: Record) -> list[Failed]:
        """Opens a port. Waits if the kernel refuses a part of it at first.

        ipam may allocate an address from a block that it has just obtained. If the block is this
        single address, the route to its former owner is in the way until the new ring arrives.
        """
        failed = await self.open_now(record)
        for _ in range(RING_TRIES):
            if not failed:
                break
            await asyncio.sleep(RING_RETRY_S)
            failed = await self._apply([each.operation for each in failed])
        return failed

    async def open_now(self, record: Record) -> list[Failed]:
        """Opens a port without waiting."""
        return await self._apply(self._opening(record))

    def opener(self, record: Record) -> Callable[[], bool]:
        """A function that opens the port in the thread that calls it. False: `open` must try
        again."""
        opening = self._opening(record)
        closing = ports.closing(ports.port(record), self._node.tables)

        def open_port() -> bool:
            with contextlib.suppress(OSError):
                if not self._kernel.apply_to_pod(opening):
                    return True
            with contextlib.suppress(OSError):
                self._kernel.apply_to_pod(closing)
            return False

        return open_port

    async def change(self, before: Record, after: Record) -> list[Failed]:
        """Adapts a port to a changed record."""
        return await self._apply(ports.changing(ports.port(before), ports.port(after)))

    async def close(self, record: Record) -> list[Failed]:
        """Closes a port, whether it is open or not."""
        return await self._apply(ports.closing(ports.port(record), self._node.tables))

    def _opening(self, record: Record) -> list[Operation]:
        overlay, tables = self._node.own.overlay or (), self._node.tables
        return ports.opening(ports.port(record), overlay, tables)

    async def _apply(self, operations: list[Operation]) -> list[Failed]:
        return await run_in(self._executor, partial(self._kernel.apply_to_pod, operations))


def pod_link(
    record: Record, routes: tuple[Route, ...], fallback: tuple[Route, ...] = ()
) -> PodLink:
    """The link of an attachment with these routes. `fallback` replaces them if the sandbox already
    has a default route."""
    port = ports.port(record)
    return PodLink(
        host=ports.link(port),
        neighbours=tuple(ports.neighbours(port)),
        sandbox=sandbox.of(replace(record, routes=routes)),
        fallback_routes=fallback,
    )
