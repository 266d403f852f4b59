"""The writer keeps the table in the kernel equal to the policies, and says when it is."""

from __future__ import annotations

import asyncio
import errno
import random
import tempfile
import threading
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

from services.npc.tests.core.interpreter import carry_out, empty
from weave_model.prefix import Prefix
from weave_nftables.monitor import Monitor
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Change, Table
from weave_npc.table.fallback_file import FallbackFile
from weave_npc.table.writer import Writer
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_runtime.testing.waiting import eventually

PODS = {name: Prefix.parse(f"10.1.0.{number}") for number, name in enumerate(("a", "b"), 1)}


class SlowKernel:
    """A table that is always right. Each change waits for a permission."""

    def __init__(self) -> None:
        self.changes = threading.Semaphore(0)
        self.permissions = threading.Semaphore(0)
        self.port = 1

    def identity(self) -> int:
        return 1

    def carry_out(self, change: Change) -> None:
        if change:
            self.changes.release()
            assert self.permissions.acquire(timeout=20)

    def read(self, desired: Table) -> Table:
        return desired

    def base_is_right(self) -> bool:
        return True

    def counters(self) -> dict[str, int]:
        return {}

    def ensure(self) -> None: ...
    def remove(self) -> None: ...
    def close(self) -> None: ...


class RefusingKernel(SlowKernel):
    """A table that keeps its changes. It refuses to be read while `refusals` is above 0."""

    def __init__(self) -> None:
        super().__init__()
        self.table = empty()
        self.reads = 0
        self.refusals = 0

    def carry_out(self, change: Change) -> None:
        self.table = carry_out(self.table, change)

    def replace(self, desired, protected):
        self.table = desired

    def read(self, desired: Table) -> Table:
        self.reads += 1
        if self.refusals:
            self.refusals -= 1
            raise OSError(errno.ENOBUFS, "no buffer space available")
        return self.table


@asynccontextmanager
async def running(
    enforcement: Enforcement, kernel: SlowKernel, interval_s: float = 3600
) -> AsyncIterator[tuple[Writer, asyncio.Queue[Collection[Prefix]]]]:
    """A writer for two pods, and what it says after each transaction."""
    for name, address in PODS.items():
        enforcement.put_pod(Pod(PodKey("shop", name), {"app": name}, (address,)))
        enforcement.admit(PodKey("shop", name), (address,))
    told: asyncio.Queue[Collection[Prefix]] = asyncio.Queue()
    folder = tempfile.TemporaryDirectory()
    file = FallbackFile(Path(folder.name))
    # It is never started, so it reports nothing.
    monitor = Monitor(Mock())
    writer = Writer(
        enforcement, monitor, lambda: kernel, file, interval_s, random.Random(1), told.put_nowait
    )
    task = asyncio.ensure_future(writer.run())
    try:
        async with asyncio.timeout(20):
            yield writer, told
    finally:
        task.cancel()
        await asyncio.wait({task})
        await writer.close()
        folder.cleanup()


def isolate(enforcement: Enforcement, name: str) -> None:
    spec = {"podSelector": {"matchLabels": {"app": name}}}
    raw = {"metadata": {"namespace": "shop", "name": name}, "spec": spec}
    enforcement.put_policy(parse_network_policy(raw).policy)


async def test_connections_are_judged_after_the_change_that_concerns_them() -> None:
    enforcement, kernel = Enforcement(), SlowKernel()
    async with running(enforcement, kernel) as (writer, told):
        at_start = await told.get()
        isolate(enforcement, "a")
        writer.request()
        await asyncio.to_thread(kernel.changes.acquire)
        isolate(enforcement, "b")
        writer.request()
        kernel.permissions.release()
        first = await told.get()
        kernel.permissions.release()
        second = await told.get()

    assert at_start == set(PODS.values())
    assert (first, second) == ({PODS["a"]}, {PODS["b"]})


async def test_policies_are_not_settled_before_a_comparison_has_written_them() -> None:
    """The command can request a comparison while a pod starts."""
    enforcement, kernel = Enforcement(), SlowKernel()
    async with running(enforcement, kernel) as (writer, told):
        await told.get()
        isolate(enforcement, "a")
        comparison = asyncio.create_task(writer.keeper.check())
        await asyncio.to_thread(kernel.changes.acquire)

        settled = asyncio.create_task(writer.settled())
        for _ in range(20):
            await asyncio.sleep(0)
        was_settled = settled.done()
        kernel.permissions.release()
        await asyncio.gather(comparison, settled)

    assert not was_settled


async def test_comparison_that_the_kernel_refuses_is_repeated() -> None:
    enforcement, kernel = Enforcement(), RefusingKernel()
    async with running(enforcement, kernel, interval_s=0.0) as (_, told):
        await told.get()
        kernel.refusals, reads = 1, kernel.reads
        await eventually(lambda: kernel.reads > reads + 2)
        isolate(enforcement, "a")
        await eventually(lambda: kernel.table == enforcement.table())


async def test_comparison_that_fails_is_reported_and_repeated() -> None:
    enforcement, kernel = Enforcement(), RefusingKernel()
    async with running(enforcement, kernel, interval_s=0.0) as (writer, told):
        await told.get()

        kernel.counters = lambda: {}["odd"]
        await eventually(lambda: writer.failure == "KeyError('odd')")
        del kernel.counters

        await eventually(lambda: not writer.failure)
